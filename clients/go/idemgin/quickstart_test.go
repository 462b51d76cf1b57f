package idemgin_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gin-gonic/gin"

	"idemd.example/idemd"
	"idemd.example/idemd/idemgin"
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

func (s *Shop) createPayment(c *gin.Context) {
	var order Order
	switch receipt, err := s.charge(c.Request.Context(), order); {
	case errors.Is(err, ErrDeclined):
		c.String(http.StatusPaymentRequired, "declined")
	case err != nil:
		c.Error(err)
	default:
		c.String(http.StatusCreated, "%s", receipt)
	}
}

func authorize(c *gin.Context) { c.Set("user", "ada") }

func userOf(c *gin.Context) string { return c.GetString("user") }

func newApp(store idemd.Store, shop *Shop) (http.Handler, error) {
	router := gin.New()
	once, err := idemgin.New(store, "shop", userOf, "default", idemhttp.Config{Wait: 20 * time.Second})
	if err != nil {
		return nil, err
	}
	router.Use(renderErrors)
	router.POST("/payments", authorize, once.Handler(renderErrors), shop.createPayment)
	return router, nil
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
