// Package idemtest tests that a route of an application runs once per Idempotency-Key.
//
// It works with any [http.Handler], such as a ServeMux, a gin.Engine or an echo.Echo.
package idemtest

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
)

// T is the part of testing.TB that this package uses.
type T interface {
	Helper()
	Errorf(format string, args ...any)
}

// Options has the optional settings of [AssertIdempotent].
type Options struct {
	// Ignore names JSON fields, at any depth, that may differ in a replay, such as a request id that outer middleware adds.
	Ignore []string
	// Revoke withdraws the permission of the request's caller, for example in the test's database.
	// The same request is then sent a third time, and must get 401, 403 or 404 instead of the replay.
	Revoke func()
	// KeyHeader and ReplayMarker have the values and the defaults of idemhttp.Config. The replay marker must not be turned off.
	KeyHeader, ReplayMarker string
	// Key replaces the random key, for an application that reads a creation time from it. It must be new.
	Key string
}

const (
	uncovered   = "the route is probably not covered by the middleware"
	outerFilter = "middleware outside probably depends on the handler, which a replay skips; move that middleware inside"
)

// AssertIdempotent sends the request twice with a new key, and fails the test unless the second response is a replay of the first.
//
// Pass the whole application, with all its middleware. effects counts the handler's effects, such as the charges of a fake provider.
// That count must rise by exactly one.
func AssertIdempotent(t T, app http.Handler, request *http.Request, effects func() int, options Options) {
	t.Helper()
	options.KeyHeader = cmp.Or(options.KeyHeader, "Idempotency-Key")
	options.ReplayMarker = cmp.Or(options.ReplayMarker, "Idempotent-Replayed")
	options.Key = cmp.Or(options.Key, rand.Text())
	c := &check{Options: options, app: app, request: request}
	if err := c.run(effects); err != nil {
		t.Errorf("idemtest: %s %s: %v", request.Method, request.URL.Path, err)
	}
}

type check struct {
	Options
	app     http.Handler
	request *http.Request
	body    []byte
}

func (c *check) run(effects func() int) (err error) {
	if c.request.Body != nil {
		if c.body, err = io.ReadAll(c.request.Body); err != nil {
			return fmt.Errorf("the request's body cannot be read: %w", err)
		}
	}
	before := effects()
	first := c.send()
	switch runs := effects() - before; {
	case first.panicValue != nil:
		return fmt.Errorf("the first request got %v", first)
	case first.isReplay:
		return fmt.Errorf("the first request got a replay, although its key is new: %v", first)
	case first.isProblemOfMiddleware():
		return fmt.Errorf("the middleware refused the first request: %v", first)
	case runs != 1:
		return fmt.Errorf("the first request had %d effects, expected 1; it got %v", runs, first)
	}

	second := c.send()
	switch {
	case effects() != before+1:
		return fmt.Errorf("the retry had an effect too: %s, or the response releases the key", uncovered)
	case second.isProblemOfMiddleware():
		return fmt.Errorf("the first response was not stored, probably because the handler failed; the first request got %v, and the retry %v", first, second)
	case second.panicValue != nil || second.status != first.status || !c.equalBodies(first.body, second.body):
		cause := outerFilter
		if second.panicValue == nil && !second.isReplay {
			cause += "; or " + uncovered
		}
		return fmt.Errorf("the first request got %v, but the retry got %v: %s", first, second, cause)
	case !second.isReplay:
		return fmt.Errorf("the retry's response has no header %s: %s", c.ReplayMarker, uncovered)
	case c.Revoke == nil:
		return nil
	}

	c.Revoke()
	refused := c.send()
	if refused.isReplay || !slices.Contains([]int{401, 403, 404}, refused.status) || effects() != before+1 {
		return fmt.Errorf("after Revoke, the request got %v: authorization is probably inside the middleware, where a replay skips it; move it outside", refused)
	}
	return nil
}

func (c *check) send() (got response) {
	r := c.request.Clone(c.request.Context())
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(c.body)), int64(len(c.body))
	r.Header.Set(c.KeyHeader, c.Key)
	defer func() { got.panicValue = recover() }()
	w := httptest.NewRecorder()
	c.app.ServeHTTP(w, r)
	return response{status: w.Code, body: w.Body.Bytes(), isReplay: w.Result().Header.Get(c.ReplayMarker) == "true"}
}

func (c *check) equalBodies(a, b []byte) bool {
	if len(c.Ignore) == 0 || !json.Valid(a) || !json.Valid(b) {
		return bytes.Equal(a, b)
	}
	return reflect.DeepEqual(c.decode(a), c.decode(b))
}

// decode takes valid JSON.
func (c *check) decode(body []byte) (value any) {
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.UseNumber() // A float64 would make large ids equal.
	decoder.Decode(&value)
	c.removeIgnored(value)
	return value
}

func (c *check) removeIgnored(value any) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			c.removeIgnored(item)
		}
	case map[string]any:
		for _, name := range c.Ignore {
			delete(value, name)
		}
		for _, item := range value {
			c.removeIgnored(item)
		}
	}
}

type response struct {
	status     int
	body       []byte
	isReplay   bool
	panicValue any
}

func (r response) String() string {
	if r.panicValue != nil {
		return fmt.Sprintf("a panic (%v)", r.panicValue)
	}
	return fmt.Sprintf("%d %#.300q", r.status, bytes.TrimSpace(r.body))
}

// isProblemOfMiddleware finds the middleware's problem documents, which repeat their detail in the member "error".
func (r response) isProblemOfMiddleware() bool {
	var document struct {
		Detail string
		Error  struct{ Message string }
	}
	return json.Unmarshal(r.body, &document) == nil && document.Detail != "" && document.Detail == document.Error.Message
}
