package idemgin

import (
	"bufio"
	"net"
	"net/http"
)

// writer is a gin.ResponseWriter for the buffer of idemhttp. Like gin's own, it delays the status until the first write.
type writer struct {
	http.ResponseWriter
	status    int
	hasStatus bool // A handler has chosen the status.
	size      int  // The size is -1 until the status is written.
}

func newWriter(buffer http.ResponseWriter, defaultStatus int) *writer {
	return &writer{ResponseWriter: buffer, status: defaultStatus, size: -1}
}

// finish writes a delayed status. It does not write the default, so that idemhttp notices a missing response.
func (w *writer) finish() {
	if w.hasStatus && !w.Written() {
		w.ResponseWriter.WriteHeader(w.status)
	}
}

// finishFailure keeps gin from sending 200 for an error that no middleware renders.
func (w *writer) finishFailure() {
	if !w.hasStatus && !w.Written() {
		w.WriteHeader(http.StatusInternalServerError)
	}
	w.finish()
}

func (w *writer) WriteHeader(status int) {
	switch {
	case status <= 0:
	case w.Written():
		// The buffer ignores a second status too, but does not store a success that an error follows.
		w.ResponseWriter.WriteHeader(status)
	default:
		w.status, w.hasStatus = status, true
	}
}

func (w *writer) WriteHeaderNow() {
	if !w.Written() {
		w.size = 0
		w.ResponseWriter.WriteHeader(w.status)
	}
}

func (w *writer) Write(data []byte) (int, error) {
	w.WriteHeaderNow()
	n, err := w.ResponseWriter.Write(data)
	w.size += n
	return n, err
}

func (w *writer) WriteString(text string) (int, error) { return w.Write([]byte(text)) }
func (w *writer) Flush()                               { w.WriteHeaderNow() }
func (w *writer) Status() int                          { return w.status }
func (w *writer) Size() int                            { return w.size }
func (w *writer) Written() bool                        { return w.size >= 0 }
func (w *writer) Pusher() http.Pusher                  { return nil }
func (w *writer) Unwrap() http.ResponseWriter          { return w.ResponseWriter }

// CloseNotify never reports a disconnect, because a covered handler runs to its end.
func (w *writer) CloseNotify() <-chan bool { return nil }

func (w *writer) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return http.NewResponseController(w.ResponseWriter).Hijack()
}
