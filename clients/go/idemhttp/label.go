package idemhttp

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"unicode/utf8"

	"idemd.example/idemd/internal/bridge"
)

const (
	nameBytesMax = 128
	// A longer name keeps this many bytes, so that a tilde and 16 digits of its hash fit.
	nameStartBytes = 111
)

// routeName never uses the request's path, which can name a customer and would make a name of each request.
// For the same reason, a request with a method that the middleware refuses has no name.
func routeName(namespace string, r *http.Request) string {
	if !slices.Contains(methods, r.Method) {
		return ""
	}
	name := namespace + " " + r.Method
	if pattern := withoutMethod(r.Pattern); pattern != "" {
		name += " " + pattern
	}
	return shorten(name)
}

// withoutMethod takes a pattern of [http.ServeMux], or a path of another router, which may contain a space.
func withoutMethod(pattern string) string {
	if end := strings.IndexAny(pattern, " \t/"); end >= 0 && pattern[end] != '/' {
		return strings.TrimLeft(pattern[end:], " \t")
	}
	return pattern
}

func shorten(name string) string {
	if len(name) <= nameBytesMax {
		return name
	}
	end := nameStartBytes
	for end > 0 && !utf8.RuneStart(name[end]) {
		end--
	}
	hash := sha256.Sum256([]byte(name))
	return fmt.Sprintf("%s~%x", name[:end], hash[:8])
}

// readNote checks the limit itself, so that the client gets the response for a misconfigured service.
func (x *exchange) readNote() (string, *problem) {
	note := x.config.Note(x.copyRequest(x.r.Context()))
	if len(x.name)+len(note) > bridge.LabelBytesMax {
		return "", noteTooLong
	}
	return note, nil
}
