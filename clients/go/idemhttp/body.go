package idemhttp

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
)

// readBody returns the body for the handler, and the bytes that stand for it in the fingerprint.
// They differ if outer middleware has parsed a form. A consumed body must never count as empty, or another request would get the replay.
//
// net/http cannot tell that outer middleware has read only a part of a body without a length. The rest then counts as the body.
func readBody(r *http.Request, limit int64) (body, compared []byte, _ *problem) {
	if r.ContentLength > limit {
		return nil, nil, requestTooLarge
	}
	var err error
	if r.Body != nil {
		// net/http drains the rest of a large body within bounds.
		body, err = io.ReadAll(io.LimitReader(r.Body, limit+1))
	}
	_, isOverOuterLimit := errors.AsType[*http.MaxBytesError](err)
	// Decompressing middleware often leaves the length of the compressed body.
	hasLength := r.ContentLength > 0 && r.Header.Get("Content-Encoding") == ""
	isShort := hasLength && int64(len(body)) < r.ContentLength
	isConsumed := isShort || len(body) == 0 && r.ContentLength != 0 || isRestOfMultipart(r, body)
	switch {
	case int64(len(body)) > limit || isOverOuterLimit:
		return nil, nil, requestTooLarge
	case err != nil && !errors.Is(err, http.ErrBodyReadAfterClose):
		return nil, nil, requestBroken
	case hasParsedForm(r) && (isConsumed || len(body) == 0):
		compared, p := describeForm(r, limit)
		return body, compared, p
	case r.ContentLength < 0 && len(bytes.TrimSpace(body)) == 0: // A JSON decoder can leave the last newline.
		return nil, nil, lengthRequired
	case isConsumed:
		return nil, nil, bodyConsumed
	case hasLength && int64(len(body)) > r.ContentLength:
		return nil, nil, wrongLength
	}
	return body, body, nil
}

// hasParsedForm ignores an empty form, because ParseForm also leaves one for a consumed body, and for any other content type.
func hasParsedForm(r *http.Request) bool {
	mediaType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if r.MultipartForm != nil {
		return len(r.MultipartForm.Value)+len(r.MultipartForm.File) > 0
	}
	return mediaType == "application/x-www-form-urlencoded" && len(r.PostForm) > 0
}

// isRestOfMultipart finds what a parser has left of a body without a length. It stops at the last boundary, or earlier.
func isRestOfMultipart(r *http.Request, body []byte) bool {
	if r.MultipartForm == nil || int64(len(body)) == r.ContentLength {
		return false
	}
	_, parameters, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return !bytes.HasPrefix(body, []byte("--"+parameters["boundary"]))
}

// describeForm returns bytes that cover each value and file of the parsed form.
func describeForm(r *http.Request, limit int64) ([]byte, *problem) {
	form := r.MultipartForm
	if form == nil {
		form = &multipart.Form{Value: r.PostForm}
	}
	if formSize(form) > limit {
		return nil, requestTooLarge
	}
	description := []byte(url.Values(form.Value).Encode())
	for _, name := range slices.Sorted(maps.Keys(form.File)) {
		for _, file := range form.File[name] {
			content, err := readUpload(file)
			if err != nil {
				return nil, bodyConsumed
			}
			// The header has the file's name and type.
			description = fmt.Appendf(description, "\n%s", hashFields(name, url.Values(file.Header).Encode(), content))
		}
	}
	return description, nil
}

func formSize(form *multipart.Form) (size int64) {
	for name, values := range form.Value {
		for _, value := range values {
			size += int64(len(name) + len(value))
		}
	}
	for name, files := range form.File {
		for _, file := range files {
			size += int64(len(name)) + file.Size
		}
	}
	return size
}

func readUpload(header *multipart.FileHeader) ([]byte, error) {
	file, err := header.Open()
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(file)
}
