package idemgin_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/gin-gonic/gin/binding"

	"idemd.example/idemd"
	"idemd.example/idemd/idemgin"
	"idemd.example/idemd/idemhttp"
)

var (
	errDeclined = errors.New("declined")
	errRefused  = errors.New("refused")
	config      = idemhttp.Config{NoEffectFor: []error{errRefused}, KeyOptional: true}
)

func init() {
	gin.SetMode(gin.TestMode)
	slog.SetDefault(slog.New(slog.DiscardHandler))
}

// renderErrors compares errors with ==, so it needs the original ones.
func renderErrors(c *gin.Context) {
	c.Next()
	switch {
	case len(c.Errors) == 0 || c.Writer.Size() > 0:
	case c.Errors.Last().Err == errDeclined:
		c.JSON(http.StatusPaymentRequired, c.Errors.Errors())
	default:
		c.JSON(http.StatusInternalServerError, c.Errors.Errors())
	}
}

// renderAlways adds its output to any response.
func renderAlways(c *gin.Context) {
	if c.Next(); len(c.Errors) > 0 {
		c.JSON(-1, c.Errors.Errors())
	}
}

func cover(errorHandler gin.HandlerFunc) gin.HandlerFunc {
	principal := func(*gin.Context) idemhttp.Principal { return idemhttp.Principal{Subject: "ada"} }
	once, err := idemgin.New(&idemd.MemoryStore{}, "shop", principal, func(*gin.Context) string { return "acme" }, config)
	if err != nil {
		panic(err)
	}
	return once.Handler(errorHandler)
}

// serve returns a function that sends a request with a key, and describes the response.
func serve(t *testing.T, handlers ...gin.HandlerFunc) func(key ...string) (response string, isReplay bool) {
	router := gin.New()
	router.Use(gin.RecoveryWithWriter(io.Discard))
	server := httptest.NewServer(router.Handler())
	t.Cleanup(server.Close)
	router.POST("/", handlers...)
	return func(key ...string) (string, bool) {
		request, _ := http.NewRequest("POST", server.URL, nil)
		request.Header["Idempotency-Key"] = key
		response, err := server.Client().Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body)
		return fmt.Sprintf("%d %s %s", response.StatusCode, response.Header["Content-Type"], body), response.Header.Get("Idempotent-Replayed") != ""
	}
}

func record(first, retry string, isReplay bool) string {
	switch {
	case strings.Contains(retry, "in-progress"):
		return "pending"
	case retry == first && isReplay:
		return "stored"
	case retry == first:
		return "freed"
	}
	return retry
}

func TestResponsesEqualThoseOfGin(t *testing.T) {
	for name, c := range map[string]struct {
		handler       gin.HandlerFunc
		with, without string // the record, with and without an error handler for the middleware
	}{
		"AbortWithStatusJSON": {func(c *gin.Context) { c.AbortWithStatusJSON(500, "no") }, "stored", "stored"},
		"AbortWithStatus":     {func(c *gin.Context) { c.AbortWithStatus(402) }, "stored", "stored"},
		"Status":              {func(c *gin.Context) { c.Status(500); c.Status(200) }, "stored", "stored"},
		"Error":               {func(c *gin.Context) { c.Error(errDeclined) }, "stored", "pending"},
		"Status and Error":    {func(c *gin.Context) { c.Status(500); c.Error(errDeclined) }, "stored", "pending"},
		"AbortWithError":      {func(c *gin.Context) { c.AbortWithError(402, io.EOF) }, "stored", "pending"},
		"BindJSON":            {func(c *gin.Context) { c.BindJSON(new(int)) }, "stored", "pending"},
		"unexpected error":    {func(c *gin.Context) { c.Error(io.EOF) }, "pending", "pending"},
		"listed error":        {func(c *gin.Context) { c.Error(errRefused) }, "freed", "freed"},
		"marked error":        {func(c *gin.Context) { c.Error(idemd.NoEffect(errDeclined)) }, "freed", "freed"},
		"one listed error":    {func(c *gin.Context) { c.Error(io.EOF); c.Error(errRefused) }, "pending", "pending"},
		"error for the log":   {func(c *gin.Context) { c.Error(errRefused); c.JSON(201, "ok") }, "stored", "stored"},
		"written decline":     {func(c *gin.Context) { c.Error(errDeclined); c.JSON(402, "no") }, "stored", "stored"},
		"written timeout":     {func(c *gin.Context) { c.Error(io.EOF); c.JSON(502, "no") }, "pending", "pending"},
		"written refusal":     {func(c *gin.Context) { c.Error(errRefused); c.JSON(503, "no") }, "freed", "freed"},
		"SetEffect":           {func(c *gin.Context) { idemhttp.SetEffect(c, idemhttp.EffectUnknown); c.JSON(502, "no") }, "pending", "pending"},
		"panic":               {func(*gin.Context) { panic("bug") }, "pending", "pending"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, covered := range []struct {
				middleware gin.HandlerFunc
				want       string
			}{{cover(renderErrors), c.with}, {cover(nil), c.without}} {
				send := serve(t, renderErrors, covered.middleware, c.handler)
				plain, _ := send()
				first, _ := send("k")
				retry, isReplay := send("k")
				if got := record(first, retry, isReplay); first != plain || got != covered.want {
					t.Errorf("got %q and the record %q, want %q and %q", first, got, plain, covered.want)
				}
			}
		})
	}
}

func TestErrorIsRenderedOnce(t *testing.T) {
	for want, handler := range map[string]gin.HandlerFunc{
		`["declined"]`:     func(c *gin.Context) { c.AbortWithError(402, errDeclined) },
		`"no"["declined"]`: func(c *gin.Context) { c.JSON(402, "no"); c.Error(errDeclined) },
	} {
		send := serve(t, renderAlways, cover(renderAlways), handler)
		for range 2 {
			if got, _ := send("k"); !strings.HasSuffix(got, "] "+want) {
				t.Errorf("got %q, want the body %q", got, want)
			}
		}
	}
}

func TestNoFalseSuccess(t *testing.T) {
	ignoreErrors := func(c *gin.Context) { c.Next() }
	fail := func(c *gin.Context) { c.Error(io.EOF) }
	for name, handlers := range map[string][]gin.HandlerFunc{
		"no response":          {cover(nil), func(*gin.Context) {}},
		"no error handler":     {cover(nil), fail},
		"silent error handler": {cover(ignoreErrors), fail},
		"failed commit":        {cover(nil), func(c *gin.Context) { c.JSON(201, "ok"); c.AbortWithError(500, io.EOF) }},
	} {
		send := serve(t, handlers...)
		first, _ := send("k")
		if retry, _ := send("k"); !strings.HasPrefix(first, "500") || record(first, retry, false) != "pending" {
			t.Errorf("%s: got %q, and then %q", name, first, retry)
		}
	}
}

// Outer middleware must not add the handler's error to the 409.
func TestTakeoverHidesARefusal(t *testing.T) {
	for name, errorHandler := range map[string]gin.HandlerFunc{"with an error handler": renderAlways, "without": nil} {
		store, status := &idemd.MemoryStore{}, 500
		once, _ := idemgin.New(store, "shop", func(*gin.Context) string { return "ada" }, "acme", idemhttp.Config{Repeatable: true})
		send := serve(t, renderAlways, once.Handler(errorHandler), func(c *gin.Context) { c.AbortWithError(status, io.EOF) })
		send("k")
		inProgress, _ := send("k")
		store.Advance(time.Hour)
		status = 400
		if got, _ := send("k"); got != inProgress {
			t.Errorf("%s: got %q, want %q", name, got, inProgress)
		}
	}
}

// The handler works without the body, as if the check had passed the amount on.
func TestBodyThatACheckHasRead(t *testing.T) {
	type payment struct{ Cents int }
	compared := "with a length [201 409 201], without [201 409 201]"
	refused := "with a length [500 500 500], without [411 411 411]"
	for name, test := range map[string]struct {
		check func(*gin.Context, *payment)
		want  string // the statuses for 5, 50000 and 5 cents
	}{
		"ShouldBindBodyWith": {func(c *gin.Context, p *payment) { c.ShouldBindBodyWith(p, binding.JSON) }, compared},
		"ShouldBindJSON":     {func(c *gin.Context, p *payment) { c.ShouldBindJSON(p) }, refused},
		"GetRawData":         {func(c *gin.Context, _ *payment) { c.GetRawData() }, refused},
		"empty cache":        {func(c *gin.Context, p *payment) { c.GetRawData(); c.ShouldBindBodyWith(p, binding.JSON) }, refused},
		"PostForm":           {func(c *gin.Context, _ *payment) { c.PostForm("csrf") }, compared},
		"put back": {func(c *gin.Context, _ *payment) {
			body, _ := c.GetRawData()
			c.Request.Body = io.NopCloser(bytes.NewReader(body))
		}, compared},
	} {
		var statuses [2][]int
		for i := range statuses {
			router := gin.New()
			router.POST("/", func(c *gin.Context) { test.check(c, &payment{}) }, cover(nil), func(c *gin.Context) { c.Status(201) })
			for _, cents := range []int{5, 50000, 5} {
				w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/", strings.NewReader(fmt.Sprintf(`{"cents":%d}`, cents)))
				r.Header = http.Header{"Idempotency-Key": {"k"}, "Content-Type": {binding.MIMEPOSTForm}}
				if i == 1 {
					r.ContentLength = -1
				}
				router.ServeHTTP(w, r)
				statuses[i] = append(statuses[i], w.Code)
			}
		}
		if got := fmt.Sprintf("with a length %v, without %v", statuses[0], statuses[1]); got != test.want {
			t.Errorf("%s: got %s, want %s", name, got, test.want)
		}
	}
}

// This handler bypasses the writer of idemhttp.
func TestNextInsideWrapStoresNothing(t *testing.T) {
	principal := func(*http.Request) idemhttp.Principal { return idemhttp.Principal{Subject: "ada"} }
	once, _ := idemhttp.New(&idemd.MemoryStore{}, "shop", principal, func(*http.Request) string { return "acme" }, config)
	send := serve(t, func(c *gin.Context) {
		once.Wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { c.Next() })).ServeHTTP(c.Writer, c.Request)
		c.Abort()
	}, func(c *gin.Context) { c.JSON(402, "no") })
	first, _ := send("k")
	if retry, _ := send("k"); !strings.HasPrefix(first, "402") || record(first, retry, false) != "pending" {
		t.Errorf("got %q, and then %q", first, retry)
	}
}

func TestOuterDeadlineReachesTheHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		timeout := func(c *gin.Context) {
			ctx, cancel := context.WithTimeout(c.Request.Context(), time.Second)
			defer cancel()
			c.Request = c.Request.WithContext(ctx)
			c.Next()
		}
		router, began := gin.New(), time.Now()
		router.POST("/", timeout, cover(nil), func(c *gin.Context) {
			<-c.Request.Context().Done()
			c.String(http.StatusGatewayTimeout, "slow")
		})
		for _, want := range []int{504, 409} {
			w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/", nil)
			r.Header.Set("Idempotency-Key", "k")
			router.ServeHTTP(w, r)
			if w.Code != want || time.Since(began) != time.Second {
				t.Errorf("got %d after %v, want %d after 1s", w.Code, time.Since(began), want)
			}
		}
	})
}

func TestNameHasThePatternAndNeverThePath(t *testing.T) {
	var name string
	tracer := func(ctx context.Context, _ string) (context.Context, func(string, bool)) {
		name = idemd.OperationName(ctx)
		return ctx, func(string, bool) {}
	}
	once, _ := idemgin.New(&idemd.MemoryStore{}, "shop", func(*gin.Context) string { return "ada" }, "acme", idemhttp.Config{Tracer: tracer})
	router := gin.New()
	router.Use(once.Handler(nil))
	router.POST("/pay/:id", func(c *gin.Context) { c.Status(201) })
	for path, want := range map[string]string{"/pay/ada": "shop POST /pay/:id", "/unknown/ada": "shop POST"} {
		router.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("POST", path, nil))
		if name != want {
			t.Errorf("got the name %q, want %q", name, want)
		}
	}
}
