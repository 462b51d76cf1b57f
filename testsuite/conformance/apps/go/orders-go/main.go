// The recipe for net/http: look for the row, charge with the derived id, and insert the row.
// Without IDEMD_URL, it is the backend of the gateway.
package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"time"

	"apps/shop"

	_ "github.com/lib/pq"

	"idemd.example/idemd/idemhttp"
)

type order struct {
	Card, Bank string
	Cents      int
}

type service struct {
	db      *sql.DB
	bank    *http.Client
	bankURL string
}

var (
	errDeclined = errors.New("the card was declined")
	errNotFound = errors.New("the bank has no such charge")
)

func main() {
	hold := shop.Must(time.ParseDuration(os.Getenv("HOLD_MS") + "ms"))
	var handler http.Handler = &service{
		db:      shop.Must(sql.Open("postgres", os.Getenv("DATABASE_URL")+"?sslmode=disable")),
		bank:    &http.Client{Timeout: hold / 3},
		bankURL: os.Getenv("PROVIDER_URL"),
	}
	if store := shop.OpenStore(); store != nil {
		// The test's clients name their user with the token.
		principal := func(r *http.Request) string { return r.Header.Get("Authorization") }
		handler = shop.Must(idemhttp.New(store, "shop", principal, "shop", idemhttp.Config{Repeatable: true, Hold: hold})).Wrap(handler)
	}
	mux := http.NewServeMux()
	mux.Handle("POST /orders", handler)
	shop.Serve(mux)
}

func (s *service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var o order
	if err := json.NewDecoder(r.Body).Decode(&o); err != nil {
		http.Error(w, "the order is invalid", http.StatusBadRequest)
		return
	}
	id, err := idemhttp.Derive(r.Context(), "order")
	if err != nil {
		id = r.Header.Get("Idempotency-Operation") // Only the gateway sets it.
	}
	switch charge, err := s.place(r.Context(), id, o); {
	case errors.Is(err, errDeclined):
		http.Error(w, err.Error(), http.StatusPaymentRequired)
	case err != nil:
		log.Print(err)
		http.Error(w, "internal error", http.StatusInternalServerError)
	default:
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusCreated)
		json.NewEncoder(w).Encode(map[string]string{"id": id, "charge": charge})
	}
}

func (s *service) place(ctx context.Context, id string, o order) (charge string, err error) {
	err = s.db.QueryRowContext(ctx, "SELECT charge FROM orders WHERE id = $1", id).Scan(&charge)
	if !errors.Is(err, sql.ErrNoRows) {
		return charge, err
	}
	if charge, err = s.charge(ctx, id, o); err != nil {
		return "", err
	}
	_, err = s.db.ExecContext(ctx, "INSERT INTO orders VALUES ($1, $2, $3, $4) ON CONFLICT (id) DO NOTHING", id, charge, o.Card, o.Cents)
	return charge, err
}

func (s *service) charge(ctx context.Context, id string, o order) (string, error) {
	body := shop.Must(json.Marshal(map[string]any{"reference": id, "card": o.Card, "cents": o.Cents}))
	post := shop.Must(http.NewRequestWithContext(ctx, "POST", s.bankURL+"/charges", bytes.NewReader(body)))
	post.Header.Set("Content-Type", "application/json")
	if o.Bank == "modern" {
		post.Header.Set("Idempotency-Key", id)
		return s.callBank(post)
	}
	// This bank takes no key, so a second POST would charge again.
	charge, err := s.callBank(shop.Must(http.NewRequestWithContext(ctx, "GET", s.bankURL+"/charges?reference="+id, nil)))
	if errors.Is(err, errNotFound) {
		return s.callBank(post)
	}
	return charge, err
}

func (s *service) callBank(request *http.Request) (string, error) {
	response, err := s.bank.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK, http.StatusCreated:
		var charge struct{ ID string }
		err := json.NewDecoder(response.Body).Decode(&charge)
		return charge.ID, err
	case http.StatusPaymentRequired:
		return "", errDeclined
	case http.StatusNotFound:
		return "", errNotFound
	}
	return "", fmt.Errorf("the bank responded with %s", response.Status)
}
