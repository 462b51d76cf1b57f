// The bank and the queue around the worker of clients/go/README.md. ../build adds that worker as worker.go.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"apps/shop"
)

type Order struct {
	ID, Card string
	Cents    int
}

var (
	ErrDeclined = errors.New("the card was declined")
	ErrNoCharge = errors.New("the bank has no such charge")

	idemdURL = os.Getenv("IDEMD_URL")
	bank     bankClient
	queue    stdinQueue
)

type bankClient struct{}

func (b bankClient) Charge(ctx context.Context, card string, cents int, reference string) (string, error) {
	if deadline, ok := ctx.Deadline(); ok && strings.HasPrefix(card, "slow") {
		divisor := shop.Must(strconv.Atoi(os.Getenv("TIMEOUT_DIVISOR")))
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/time.Duration(divisor))
		defer cancel()
	}
	return b.call(ctx, "POST", url.Values{"reference": {reference}, "card": {card}, "cents": {strconv.Itoa(cents)}})
}

func (b bankClient) FindCharge(ctx context.Context, reference string) (string, error) {
	return b.call(ctx, "GET", url.Values{"reference": {reference}})
}

func (bankClient) call(ctx context.Context, method string, query url.Values) (string, error) {
	request := shop.Must(http.NewRequestWithContext(ctx, method, os.Getenv("BANK_URL")+"/charges?"+query.Encode(), nil))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK, http.StatusCreated:
		receipt, err := io.ReadAll(response.Body)
		return string(receipt), err
	case http.StatusPaymentRequired:
		return "", ErrDeclined
	case http.StatusNotFound:
		return "", ErrNoCharge
	}
	return "", fmt.Errorf("the bank responded with %s", response.Status)
}

type stdinQueue struct{}

func (stdinQueue) Consume(handle func(Order)) {
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		var order Order
		shop.Must(fmt.Sscan(lines.Text(), &order.ID, &order.Card, &order.Cents))
		go handle(order)
	}
}

func (stdinQueue) Ack(order Order, receipt string) { fmt.Println("ack", order.ID, receipt) }
func (stdinQueue) Reject(order Order)              { fmt.Println("reject", order.ID) }
func (stdinQueue) RetryLater(order Order, _ error) { fmt.Println("retry", order.ID) }
