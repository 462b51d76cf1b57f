package idemhttp

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	h "idemd.example/idemd/internal/harness"
)

var (
	urlencoded = header("Content-Type", "application/x-www-form-urlencoded")
	multiparts = header("Content-Type", "multipart/form-data; boundary=b")
)

func withLength(*http.Request) {}

func upload(cents, name, content string) change {
	return body("--b\r\nContent-Disposition: form-data; name=cents\r\n\r\n" + cents +
		"\r\n--b\r\nContent-Disposition: form-data; name=f; filename=" + name + "\r\n\r\n" + content + "\r\n--b--\r\n")
}

// checking starts an app behind an outer check.
func checking(t *testing.T, check func(*http.Request)) *app {
	return start(t, &app{
		config:  Config{MaxRequestBytes: 8000},
		outer:   layers{before(func(_ http.ResponseWriter, r *http.Request) { check(r) })},
		handler: func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "paid ", r.FormValue("cents")) },
	})
}

func TestParsedFormIsCompared(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	everywhere(t, func(t *testing.T) {
		for _, framing := range []change{withLength, chunked} {
			a := checking(t, func(r *http.Request) { r.ParseMultipartForm(0) })
			a.expect("200 first paid 5", urlencoded, body("cents=5&a=%20"), framing)
			a.expect("200 replay paid 5", urlencoded, body("cents=5&a=%20"))
			a.expectProblem(409, conflict, urlencoded, body("cents=50000&a=%20"), framing)
			a.expectProblem(413, requestTooLarge, urlencoded, body("cents="+strings.Repeat("5", 8000)), framing)

			a.expect("200 first paid 5", key("upload"), multiparts, upload("5", "a", "x"), framing)
			a.expect("200 replay paid 5", key("upload"), multiparts, upload("5", "a", "x"))
			for _, other := range []change{upload("50000", "a", "x"), upload("5", "b", "x"), upload("5", "a", "y")} {
				a.expectProblem(409, conflict, key("upload"), multiparts, other, framing)
			}
			a.expectProblem(413, requestTooLarge, multiparts, upload("5", "a", strings.Repeat("x", 8000)), framing)
			// The parser does not read another type.
			a.expect("200 first paid ", key("json"), header("Content-Type", "application/json"), framing)
		}
	})
}

// Otherwise a retry through the gateway would get 409.
func TestBodyThatIsPutBackKeepsItsFingerprint(t *testing.T) {
	for _, request := range [][]change{{urlencoded, body("cents=5&a=%20")}, {multiparts, upload("5", "a", "x")}} {
		a := checking(t, func(r *http.Request) {
			if r.Header.Get("Check") != "" {
				raw := h.Must(io.ReadAll(r.Body))
				r.Body = io.NopCloser(bytes.NewReader(raw))
				r.FormValue("csrf")
				r.Body = io.NopCloser(bytes.NewReader(raw))
			}
		})
		a.expect("200 first paid 5", request...)
		for _, framing := range []change{withLength, chunked} {
			a.expect("200 replay paid 5", append(request, header("Check", "yes"), framing)...)
		}
	}
}

func TestConsumedBodyNeverCountsAsEmpty(t *testing.T) {
	const payment = `{"cents":5}`
	everywhere(t, func(t *testing.T) {
		for _, check := range []func(*http.Request){
			func(r *http.Request) { io.Copy(io.Discard, r.Body) },
			func(r *http.Request) { io.Copy(io.Discard, r.Body); r.Body.Close() },
			func(r *http.Request) { io.Copy(io.Discard, r.Body); r.Body = http.NoBody },
			func(r *http.Request) { io.Copy(io.Discard, r.Body); r.ParseForm() },
			// Only a copy of the request has the form.
			func(r *http.Request) { r.WithContext(r.Context()).ParseForm() },
			// A decoder can stop before the last newline.
			func(r *http.Request) { json.NewDecoder(io.LimitReader(r.Body, int64(len(payment)))).Decode(new(any)) },
		} {
			a := checking(t, check)
			a.expectProblem(500, bodyConsumed, urlencoded, body(payment+"\n"))
			a.expectProblem(411, lengthRequired, urlencoded, body(payment+"\n"), chunked)
			h.Equal(t, a.runs.Load(), 0)
			a.expect("200 first paid ", func(r *http.Request) { r.Body, r.ContentLength = nil, 0 })
		}
		streaming := checking(t, func(r *http.Request) { h.Must(h.Must(r.MultipartReader()).NextPart()) })
		for _, framing := range []change{withLength, chunked} {
			streaming.expectProblem(500, bodyConsumed, multiparts, upload("5", "a", strings.Repeat("x", 6000)), framing)
		}
	})
}
