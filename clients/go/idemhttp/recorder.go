package idemhttp

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Outer middleware sets these headers for its own output. The handler's values never replace them.
var outerHeaders = []string{"Content-Encoding", "Trailer", "Transfer-Encoding"}

// recorder buffers a response by the rules of net/http. It has no Unwrap, because no byte may bypass it.
type recorder struct {
	outer  http.ResponseWriter
	live   http.Header
	limit  int
	cancel func()

	mu       sync.Mutex // A goroutine of the handler may write too late.
	response response
	problem  *problem
	finished bool
}

func newRecorder(outer http.ResponseWriter, limit int, cancel func()) *recorder {
	live := outer.Header().Clone()
	for _, name := range outerHeaders {
		delete(live, name)
	}
	return &recorder{outer: outer, live: live, limit: limit, cancel: cancel}
}

func (w *recorder) Header() http.Header { return w.live }

func (w *recorder) WriteHeader(status int) {
	if status < 100 || status > 999 {
		panic(fmt.Sprintf("invalid WriteHeader code %d", status))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	// net/http ignores a second status. But a failed commit or a recovered panic must not be stored as a success.
	if first := w.response.status; first != 0 && first < 400 && status >= 400 {
		// An overflow explains the second status, unless the short response would hide the error.
		if w.problem == nil || keepsStatus(first) {
			w.problem = lateError
		}
	}
	if status >= 200 || status == http.StatusSwitchingProtocols {
		w.commit(status)
	}
}

// commit fixes the status and the headers. Only its first call counts.
func (w *recorder) commit(status int) {
	if w.response.status != 0 || w.finished {
		return
	}
	w.response.status, w.response.header = status, w.live.Clone()
	mediaType, _, _ := strings.Cut(strings.Join(values(w.live, "content-type"), ";"), ";")
	switch {
	case status == http.StatusSwitchingProtocols:
		w.problem = switchedProtocols
	case status == http.StatusPartialContent:
		w.problem = partial
	case strings.EqualFold(strings.TrimSpace(mediaType), "text/event-stream"):
		w.problem = eventStream
		w.cancel() // A stream ends only with its context.
	}
}

func (w *recorder) Write(data []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.finished {
		return 0, net.ErrClosed
	}
	w.commit(http.StatusOK)
	switch {
	case len(data) > 0 && hasNoBody(w.response.status):
		return 0, http.ErrBodyNotAllowed
	case len(w.response.body)+len(data) > w.limit:
		w.problem = cmp.Or(w.problem, responseTooLarge)
	}
	if w.problem == responseTooLarge && keepsStatus(w.response.status) {
		// A framework would report an error of Write as a failure of the handler.
		return len(data), nil
	}
	if w.problem != nil {
		return 0, w.problem
	}
	w.response.body = append(w.response.body, data...)
	return len(data), nil
}

func (w *recorder) Flush() { w.WriteHeader(http.StatusOK) }

func (w *recorder) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.problem = switchedProtocols
	return nil, nil, http.ErrNotSupported
}

// The middleware has read the request, so only the write deadline matters.
func (w *recorder) EnableFullDuplex() error         { return nil }
func (w *recorder) SetReadDeadline(time.Time) error { return nil }

func (w *recorder) SetWriteDeadline(deadline time.Time) error {
	return http.NewResponseController(w.outer).SetWriteDeadline(deadline)
}

func (w *recorder) finish(config *Config) (*response, *problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := &w.response
	if w.finished = true; r.status == 0 {
		r.header = w.live.Clone()
	}
	for name := range w.live {
		if name == "Trailer" || strings.HasPrefix(name, http.TrailerPrefix) {
			return nil, trailers
		}
	}
	if length, err := strconv.Atoi(r.header.Get("Content-Length")); err == nil && length != len(r.body) && !hasNoBody(r.status) {
		w.problem = cmp.Or(w.problem, responseBroken)
	}
	if p := cmp.Or(w.problem, r.decompress(config)); p == responseTooLarge && keepsStatus(r.status) {
		return shortResponse(r.status, w.outer, config), nil
	} else if p != nil {
		return nil, p
	}
	// net/http would add this header too late for the record. A nil value turns sniffing off.
	if _, isSet := r.header["Content-Type"]; !isSet && len(r.body) > 0 && values(r.header, "content-type") == nil {
		r.header.Set("Content-Type", http.DetectContentType(r.body))
	}
	return r, nil
}

// abandon ends the recording after a panic. The application's recovery gets the headers that it would get without the middleware.
func (w *recorder) abandon(marker string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.finished && w.response.status == 0 {
		(&response{header: w.live}).send(w.outer, marker)
	}
	w.finished = true
}

type response struct {
	outcome string
	status  int // The status is 0 if the handler wrote nothing.
	header  http.Header
	body    []byte
}

// keepsStatus reports whether a short response replaces one that is too large. Any caller can provoke a long list of errors,
// and would leave a pending record. But a success without its body would be a wrong result.
func keepsStatus(status int) bool { return status >= 300 && status < 500 }

// shortResponse has only the headers of outer middleware.
func shortResponse(status int, outer http.ResponseWriter, config *Config) *response {
	r := &response{status: status, header: outer.Header().Clone()}
	if !hasNoBody(status) {
		r.header.Set("Content-Type", problemType)
		r.body = onlyStatus(status).document(config)
	}
	return r
}

func hasNoBody(status int) bool { return status == 204 || status == 205 || status == 304 }

// values also finds a name that a handler has written to the map in another case, such as "ETag".
func values(header http.Header, name string) (found []string) {
	for each, values := range header {
		if strings.EqualFold(each, name) {
			found = append(found, values...)
		}
	}
	return found
}

// decompress makes the body plain, because a retry may accept other codings.
func (r *response) decompress(config *Config) *problem {
	codings := strings.ToLower(strings.Join(values(r.header, "content-encoding"), ","))
	for _, coding := range slices.Backward(strings.Split(codings, ",")) {
		if coding = strings.TrimSpace(coding); len(r.body) == 0 || slices.Contains(plainCodings, coding) {
			continue
		}
		reader, err := newDecoder(config, coding, r.body)
		if err != nil {
			return encoded
		}
		r.body, err = io.ReadAll(io.LimitReader(reader, int64(config.MaxResponseBytes)+1))
		reader.Close()
		if err != nil {
			return encoded
		}
		if len(r.body) > config.MaxResponseBytes {
			return responseTooLarge
		}
	}
	return nil
}

// Most of these names are common mistakes.
var plainCodings = []string{"", "identity", "none", "utf-8", "utf8", "us-ascii", "iso-8859-1", "7bit", "8bit", "binary"}

func newDecoder(config *Config, coding string, body []byte) (io.ReadCloser, error) {
	switch {
	case config.Decoders[coding] != nil:
		return config.Decoders[coding](bytes.NewReader(body))
	case coding == "gzip" || coding == "x-gzip":
		return gzip.NewReader(bytes.NewReader(body))
	case coding == "deflate":
		if reader, err := zlib.NewReader(bytes.NewReader(body)); err == nil {
			return reader, nil
		}
		// chi and others omit the zlib header.
		return flate.NewReader(bytes.NewReader(body)), nil
	}
	return nil, encoded
}

// send leaves Content-Length to net/http, because outer middleware may change the body.
func (r *response) send(w http.ResponseWriter, marker string) {
	header, isReplay := w.Header(), r.outcome == "replayed"
	maps.DeleteFunc(header, func(name string, _ []string) bool {
		if isReplay {
			return slices.Contains(numberedHeaders, strings.ToLower(name))
		}
		// The handler began with a copy of the outer headers, and may have removed some.
		return !slices.Contains(outerHeaders, name)
	})
	if len(r.body) > 0 {
		header["Content-Type"] = nil // no sniffing
	}
	for name, values := range r.header {
		canonical := http.CanonicalHeaderKey(name)
		if canonical != "Content-Length" && !slices.Contains(outerHeaders, canonical) && !isReserved(name) && !strings.EqualFold(name, marker) {
			header[name] = values
		}
	}
	if isReplay && marker != "-" {
		header.Set(marker, "true")
	}
	if r.status != 0 {
		w.WriteHeader(r.status)
	}
	if len(r.body) > 0 {
		w.Write(r.body) // After an error, the client's retry gets the replay.
	}
}
