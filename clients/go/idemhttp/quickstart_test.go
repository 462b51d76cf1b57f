package idemhttp_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idemd.example/idemd"
	"idemd.example/idemd/idemhttp"
	"idemd.example/idemd/idemhttp/idemtest"
)

type Order struct {
	CardToken string
	Cents     int
}

var ErrDeclined = errors.New("declined")

// Bank has no idempotency keys.
type Bank struct {
	charges int
	failure error
}

func (b *Bank) Charge(_ context.Context, _ string, _ int, _ string) (string, error) {
	b.charges++
	return fmt.Sprint("ch_", b.charges), b.failure
}

type Shop struct {
	bank        Bank
	isSuspended bool
}

func (s *Shop) authorize(next http.Handler) http.Handler {
	return authenticate(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.isSuspended {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	}))
}

func (s *Shop) charge(ctx context.Context, order Order) (string, error) {
	reference, err := idemhttp.Derive(ctx, "charge")
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	return s.bank.Charge(ctx, order.CardToken, order.Cents, reference)
}

func (s *Shop) createPayment(w http.ResponseWriter, r *http.Request) {
	var order Order
	if err := json.NewDecoder(r.Body).Decode(&order); err != nil {
		http.Error(w, "invalid order", http.StatusBadRequest)
		return
	}
	switch receipt, err := s.charge(r.Context(), order); {
	case errors.Is(err, ErrDeclined):
		http.Error(w, "declined", http.StatusPaymentRequired)
	case err != nil:
		idemhttp.SetEffect(r.Context(), idemhttp.EffectUnknown) // The bank may have charged.
		http.Error(w, "retry later", http.StatusServiceUnavailable)
	default:
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, receipt)
	}
}

func newApp(store idemd.Store, shop *Shop) (http.Handler, error) {
	once, err := idemhttp.New(store, "shop", userOf, "default", idemhttp.Config{Wait: 20 * time.Second})
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.Handle("POST /payments", shop.authorize(once.Wrap(http.HandlerFunc(shop.createPayment))))
	return mux, nil
}

func TestQuickStart(t *testing.T) {
	store, shop := &idemd.MemoryStore{}, &Shop{}
	app, err := newApp(store, shop)
	if err != nil {
		t.Fatal(err)
	}
	request := httptest.NewRequest("POST", "/payments", strings.NewReader(`{"cardToken": "tok-1", "cents": 1250}`))
	idemtest.AssertIdempotent(t, app, store, request, func() int { return shop.bank.charges },
		idemtest.Options{Revoke: func() { shop.isSuspended = true }})
}

// A retry of the failed request waits for 20 s, which pass at once on the clock of synctest.
func TestQuickStartStoresADeclineButNoTimeout(t *testing.T) {
	synctest.Test(t, checkDeclineAndTimeout)
}

func checkDeclineAndTimeout(t *testing.T) {
	for failure, want := range map[error][]int{ErrDeclined: {402, 402}, context.DeadlineExceeded: {503, 409}} {
		store, shop := &idemd.MemoryStore{}, &Shop{bank: Bank{failure: failure}}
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
