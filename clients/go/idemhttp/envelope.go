package idemhttp

import (
	"bytes"
	"encoding/binary"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// An envelope is the stored form of a response. Numbers are big-endian.
//
//	version u8, status u16, header count u8, headers, body length u32, body
//
// A header is: number u8, length u16, value. The number is its position in numberedHeaders, counted from 1.
// The list may end with named headers: 5 u8, name length u8, name, length u16, value.
const (
	formatVersion = 1
	namedHeader   = 5
)

var (
	numberedHeaders = []string{"content-type", "content-language", "etag", "last-modified"}
	// These headers carry credentials, or describe one connection or one encoding.
	refusedHeaders = []string{
		"set-cookie", "set-cookie2", "cookie", "authorization", "proxy-authorization", "www-authenticate", "proxy-authenticate",
		"authentication-info", "proxy-authentication-info", "connection", "keep-alive", "proxy-connection", "te", "trailer",
		"transfer-encoding", "upgrade", "content-length", "content-encoding", "content-range",
	}
	namePattern = regexp.MustCompile("^[-!#$%&'*+.^_`|~0-9a-z]{1,255}$")
)

func isStorable(name string) bool {
	return namePattern.MatchString(name) && !slices.Contains(refusedHeaders, name)
}

// isReserved finds the names with which the Node package marks a stored error. The mark must not reach a client.
func isReserved(name string) bool { return strings.HasPrefix(strings.ToLower(name), "idemd-") }

// cleanValue replaces control characters, which would make the envelope unreadable.
func cleanValue(value string) string {
	clean := []byte(value)
	for i, b := range clean {
		if b < ' ' && b != '\t' || b == 0x7f {
			clean[i] = ' '
		}
	}
	return string(clean)
}

// envelope also keeps the Location of a success or a redirect, without which a client cannot follow the replay.
func (r *response) envelope(names []string) ([]byte, error) {
	if r.status/100 == 2 || r.status/100 == 3 {
		names = append(slices.Clip(names), "location")
	}
	return r.encode(names)
}

// encode takes the lowercase names of further headers.
func (r *response) encode(names []string) ([]byte, error) {
	out := []byte{formatVersion, byte(r.status >> 8), byte(r.status), 0}
	count, size := 0, 0
	names = slices.Concat(numberedHeaders, names)
	for i, name := range names {
		if slices.Contains(names[:i], name) {
			continue
		}
		for _, value := range values(r.header, name) {
			if i < len(numberedHeaders) {
				out = append(out, byte(i+1))
			} else {
				out = append(append(out, namedHeader, byte(len(name))), name...)
				size += len(name)
			}
			out = append(binary.BigEndian.AppendUint16(out, uint16(len(value))), cleanValue(value)...)
			count, size = count+1, size+len(value)
		}
	}
	if count > 255 {
		return nil, tooManyHeaders
	}
	if size > fieldBytesMax {
		return nil, headersTooLarge
	}
	out[3] = byte(count)
	return append(binary.BigEndian.AppendUint32(out, uint32(len(r.body))), r.body...), nil
}

// decodeEnvelope accepts only the exact output of encode.
func decodeEnvelope(envelope []byte) (*response, *problem) {
	in := bytes.NewBuffer(envelope)
	number := func(size int) (n int) {
		for _, b := range in.Next(size) {
			n = n<<8 | int(b)
		}
		return n
	}
	if version := number(1); len(envelope) > 0 && version != formatVersion {
		return nil, envelopeVersion
	}
	r := &response{outcome: "replayed", status: number(2), header: http.Header{}}
	var names []string
	for range number(1) {
		var name string
		if n := number(1); n == namedHeader {
			name = string(in.Next(number(1)))
		} else if n >= 1 && n < namedHeader {
			name = numberedHeaders[n-1]
		}
		if !isStorable(name) {
			return nil, malformedEnvelope
		}
		names = append(names, name)
		r.header.Add(name, string(in.Next(number(2))))
	}
	in.Next(4)
	r.body = in.Bytes()
	// The comparison checks all lengths, and the order and the values of the headers.
	again, err := r.encode(names)
	if err != nil || !bytes.Equal(again, envelope) || r.status < 200 || r.status > 999 ||
		len(r.body) > bodyBytesMax || len(r.body) > 0 && hasNoBody(r.status) {
		return nil, malformedEnvelope
	}
	return r, nil
}
