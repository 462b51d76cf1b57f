package idemhttp_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"idemd.example/idemd"
	"idemd.example/idemd/idemhttp"
	"idemd.example/idemd/idemhttp/idemtest"
)

type (
	Order   struct{ Cents int }
	Payment struct{ Declined bool }
)

// Shop stands for the one in ../payment_test.go.
type Shop struct {
	charges     map[string]bool // by id
	insertError error
	isSuspended bool
}

func (s *Shop) place(_ context.Context, id string, _ Order) (Payment, error) {
	s.charges[id] = true
	return Payment{}, s.insertError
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

func (s *Shop) createOrder(w http.ResponseWriter, r *http.Request) {
	var order Order
	if err := json.NewDecoder(r.Body).Decode(&order); err != nil {
		http.Error(w, "invalid order", http.StatusBadRequest)
		return
	}
	id, err := idemhttp.Derive(r.Context(), "order")
	if err != nil {
		panic(err) // The route lacks Wrap.
	}
	switch payment, err := s.place(r.Context(), id, order); {
	case err != nil:
		http.Error(w, "retry later", http.StatusServiceUnavailable)
	case payment.Declined:
		http.Error(w, "declined", http.StatusPaymentRequired)
	default:
		w.Header().Set("Location", "/orders/"+id)
		w.WriteHeader(http.StatusCreated)
	}
}

func newApp(store idemd.Store, shop *Shop) (http.Handler, error) {
	principal := func(r *http.Request) idemhttp.Principal { return idemhttp.Principal{Subject: userOf(r)} }
	scope := func(*http.Request) string { return "the only tenant" }
	config := idemhttp.Config{KeyPrefix: "payments:", Repeatable: true, Hold: 30 * time.Second, ReplayHeaders: []string{"Location"}}
	once, err := idemhttp.New(store, "shop", principal, scope, config)
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.Handle("POST /orders", shop.authorize(once.Wrap(http.HandlerFunc(shop.createOrder))))
	return mux, nil
}

func userOf(r *http.Request) string { return r.Context().Value(userKey{}).(string) }

func TestQuickStart(t *testing.T) {
	shop := &Shop{charges: map[string]bool{}}
	app, err := newApp(&idemd.MemoryStore{}, shop)
	if err != nil {
		t.Fatal(err)
	}
	request := httptest.NewRequest("POST", "/orders", strings.NewReader(`{"cents": 1250}`))
	idemtest.AssertIdempotent(t, app, request, func() int { return len(shop.charges) },
		idemtest.Options{Revoke: func() { shop.isSuspended = true }})
}

func TestQuickStartHeals(t *testing.T) {
	store, shop := &idemd.MemoryStore{}, &Shop{charges: map[string]bool{}, insertError: errors.New("the disk is full")}
	app, err := newApp(store, shop)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{503, 201, 201} {
		w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/orders", strings.NewReader(`{"cents": 1250}`))
		r.Header.Set("Idempotency-Key", "k")
		app.ServeHTTP(w, r)
		if w.Code != want || len(shop.charges) != 1 || (w.Header().Get("Location") != "") != (want == 201) {
			t.Errorf("got %d, %v and %d charges, want %d", w.Code, w.Header(), len(shop.charges), want)
		}
		shop.insertError = nil
		store.Advance(30 * time.Second)
	}
}
