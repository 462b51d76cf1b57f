package idemecho_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/labstack/echo/v4"

	"idemd.example/idemd"
	"idemd.example/idemd/idemecho"
	"idemd.example/idemd/idemhttp"
	"idemd.example/idemd/idemhttp/idemtest"
)

type Order struct{}

var ErrDeclined = errors.New("declined")

// Shop stands for the one in ../idemhttp/quickstart_test.go.
type Shop struct {
	charges int
	failure error
}

func (s *Shop) charge(ctx context.Context, _ Order) (string, error) {
	s.charges++
	reference, err := idemhttp.Derive(ctx, "charge")
	return reference, errors.Join(err, s.failure)
}

func (s *Shop) createPayment(c echo.Context) error {
	var order Order
	receipt, err := s.charge(c.Request().Context(), order)
	if errors.Is(err, ErrDeclined) {
		return c.String(http.StatusPaymentRequired, "declined")
	} else if err != nil {
		return err
	}
	return c.String(http.StatusCreated, receipt)
}

func authorize(next echo.HandlerFunc) echo.HandlerFunc {
	return func(c echo.Context) error {
		c.Set("user", "ada")
		return next(c)
	}
}

func userOf(c echo.Context) string { return c.Get("user").(string) }

func newApp(store idemd.Store, shop *Shop) (http.Handler, error) {
	e := echo.New()
	once, err := idemecho.New(store, "shop", userOf, "default", idemhttp.Config{Wait: 20 * time.Second})
	if err != nil {
		return nil, err
	}
	e.HTTPErrorHandler = idemecho.RenderOnce(e.HTTPErrorHandler)
	e.POST("/payments", shop.createPayment, authorize, once.Wrap)
	return e, nil
}

func TestQuickStart(t *testing.T) {
	store, shop := &idemd.MemoryStore{}, &Shop{}
	app, err := newApp(store, shop)
	if err != nil {
		t.Fatal(err)
	}
	idemtest.AssertIdempotent(t, app, store, httptest.NewRequest("POST", "/payments", nil), func() int { return shop.charges }, idemtest.Options{})
}

// A retry of the failed request waits for 20 s, which pass at once on the clock of synctest.
func TestQuickStartStoresADeclineButNoTimeout(t *testing.T) {
	synctest.Test(t, checkDeclineAndTimeout)
}

func checkDeclineAndTimeout(t *testing.T) {
	for failure, want := range map[error][]int{ErrDeclined: {402, 402}, context.DeadlineExceeded: {500, 409}} {
		store, shop := &idemd.MemoryStore{}, &Shop{failure: failure}
		app, err := newApp(store, shop)
		if err != nil {
			t.Fatal(err)
		}
		for _, status := range want {
			w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/payments", strings.NewReader("{}"))
			r.Header.Set("Idempotency-Key", "k")
			app.ServeHTTP(w, r)
			if w.Code != status {
				t.Errorf("%v: got %d, want %d", failure, w.Code, status)
			}
			// A pending request must outlast the retention.
			if status >= 500 {
				store.Advance(48 * time.Hour)
			}
		}
	}
}
