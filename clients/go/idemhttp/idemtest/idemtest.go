// Package idemtest tests that a route of an application runs once per Idempotency-Key.
//
// It works with any [http.Handler], such as a ServeMux, a gin.Engine or an echo.Echo.
package idemtest

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"

	"idemd.example/idemd"
	"idemd.example/idemd/internal/bridge"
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
	// The same request is then sent once more, and must get 401, 403 or 404 instead of the replay.
	Revoke func()
	// KeyHeader and ReplayMarker have the values and the defaults of idemhttp.Config. The replay marker must not be turned off.
	KeyHeader, ReplayMarker string
	// Key replaces the random key, for an application that reads a creation time from it. It must be new.
	Key string
}

const (
	uncovered   = "the route is probably not protected by the middleware"
	outerFilter = "middleware outside probably depends on the handler, which a replay skips; move that middleware inside"
	seeRecipe   = `See "Make the work safe to repeat" in docs/guides/ask-or-repeat.md`
)

// AssertIdempotent sends the request twice with a new key, and fails the test unless the second response is a replay of the first.
//
// Pass the whole application, with all its middleware, and the store that the route uses.
// effects counts the handler's effects, such as the charges of a fake provider. That count must rise by exactly one.
//
// If the route is repeatable, AssertIdempotent then removes the request's record from the store, and sends the request again.
// That second run of the handler must have no further effect, and must respond with the same body.
// Its status may differ only within its class, as 200 and 201 do. Put the id of the row into the body or the Location, because only they show a second row.
//
// The second run follows a complete first one, so this test cannot see a crash between the charge and the row.
// A handler that returns its existing row, but gives the provider no key, passes.
func AssertIdempotent(t T, app http.Handler, store *idemd.MemoryStore, request *http.Request, effects func() int, options Options) {
	t.Helper()
	options.KeyHeader = cmp.Or(options.KeyHeader, "Idempotency-Key")
	options.ReplayMarker = cmp.Or(options.ReplayMarker, "Idempotent-Replayed")
	options.Key = cmp.Or(options.Key, rand.Text())
	c := &check{Options: options, app: app, store: store, request: request}
	if err := c.run(effects); err != nil {
		t.Errorf("idemtest: %s %s: %v", request.Method, request.URL.Path, err)
	}
}

type check struct {
	Options
	app     http.Handler
	store   *idemd.MemoryStore
	request *http.Request
	body    []byte
}

func (c *check) run(effects func() int) (err error) {
	if c.store == nil {
		return errors.New("the store is nil; pass the MemoryStore that the route uses")
	}
	if c.request.Body != nil {
		if c.body, err = io.ReadAll(c.request.Body); err != nil {
			return fmt.Errorf("the request's body cannot be read: %w", err)
		}
	}
	before, oldRecords := effects(), bridge.HTTPRecords(c.store)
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
		return fmt.Errorf("the retry had an effect too: %s, or the response frees the key", uncovered)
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
	}

	records := bridge.HTTPRecords(c.store)
	for key := range oldRecords {
		delete(records, key)
	}
	if len(records) == 0 {
		return errors.New("the retry got a replay, but the store has no record of the request: the route uses another store than the one that was passed")
	}
	if c.removeRepeatable(records) {
		again := c.send()
		if effects() != before+1 {
			return errors.New("the route is repeatable, but a second run of its handler had another effect. " +
				"Give the provider the derived id as its idempotency key, and write rows under that id. " + seeRecipe)
		}
		// A handler may answer 200 without a Location for an existing row, and 201 for a new one.
		hasMoved := again.location != "" && again.location != first.location
		if again.panicValue != nil || again.status/100 != first.status/100 || hasMoved || !c.equalBodies(first.body, again.body) {
			return fmt.Errorf("the route is repeatable, but a second run of its handler responded with %v instead of %v. "+
				"Keep the row under the derived id, and build the response from that row. %s", again, first, seeRecipe)
		}
	}

	if c.Revoke == nil {
		return nil
	}
	c.Revoke()
	refused := c.send()
	if refused.isReplay || !slices.Contains([]int{401, 403, 404}, refused.status) || effects() != before+1 {
		return fmt.Errorf("after Revoke, the request got %v: authorization is probably inside the middleware, where a replay skips it; move it outside", refused)
	}
	return nil
}

// removeRepeatable reports whether it has removed one of the records.
func (c *check) removeRepeatable(records map[string]bool) (isRemoved bool) {
	for key, isRepeatable := range records {
		if isRepeatable {
			bridge.RemoveRecord(c.store, key)
			isRemoved = true
		}
	}
	return isRemoved
}

func (c *check) send() (got response) {
	r := c.request.Clone(c.request.Context())
	r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(c.body)), int64(len(c.body))
	r.Header.Set(c.KeyHeader, c.Key)
	defer func() { got.panicValue = recover() }()
	w := httptest.NewRecorder()
	c.app.ServeHTTP(w, r)
	header := w.Result().Header
	return response{status: w.Code, body: w.Body.Bytes(), location: header.Get("Location"), isReplay: header.Get(c.ReplayMarker) == "true"}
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
	location   string
	isReplay   bool
	panicValue any
}

func (r response) String() string {
	if r.panicValue != nil {
		return fmt.Sprintf("a panic (%v)", r.panicValue)
	}
	text := fmt.Sprintf("%d %#.300q", r.status, bytes.TrimSpace(r.body))
	if r.location != "" {
		text += " at " + r.location
	}
	return text
}

// isProblemOfMiddleware finds the middleware's problem documents, which repeat their detail in the member "error".
func (r response) isProblemOfMiddleware() bool {
	var document struct {
		Detail string
		Error  struct{ Message string }
	}
	return json.Unmarshal(r.body, &document) == nil && document.Detail != "" && document.Detail == document.Error.Message
}
