// Package payment has the bank and the queue around the README's worker.go.
package payment

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"time"

	"apps/first-go/support"
	"apps/shop"
)

type Order struct {
	ID, CardToken string
	Cents         int
	CreatedAt     time.Time
}

func (order Order) String() string { return order.ID }

var (
	ErrDeclined = errors.New("the card was declined")
	ErrNoCharge = errors.New("the bank has no such charge")

	// Main is the example's function main. ../../build sets it, so that this package also compiles without the example.
	Main func()

	idemdURL    = os.Getenv("IDEMD_URL")
	newExecutor = support.NewExecutor
	bank        bankClient
	queue       = support.Queue[Order]{Parse: func(id, card, cents string) Order {
		return Order{id, card, shop.Must(strconv.Atoi(cents)), support.StartedAt}
	}}
)

type bankClient struct{}

func (bankClient) Charge(ctx context.Context, card string, cents int, reference string) (string, error) {
	ctx, cancel := support.Timeout(ctx, card)
	defer cancel()
	query := url.Values{"reference": {reference}, "card": {card}, "cents": {strconv.Itoa(cents)}}
	return support.Call(ctx, "POST", "/charges", query, map[int]error{http.StatusPaymentRequired: ErrDeclined})
}

func (bankClient) FindCharge(ctx context.Context, reference string) (string, error) {
	return support.Call(ctx, "GET", "/charges", url.Values{"reference": {reference}}, map[int]error{http.StatusNotFound: ErrNoCharge})
}
