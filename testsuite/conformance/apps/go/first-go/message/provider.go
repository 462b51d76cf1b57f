// Package message has the provider and the queue around the README's sms.go.
package message

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"time"

	"apps/first-go/support"

	"idemd.example/idemd"
)

type SMS struct {
	ID, To, Text string
	CreatedAt    time.Time
}

func (sms SMS) String() string { return sms.ID }

var (
	ErrRateLimited = errors.New("too many requests")
	ErrNoMessage   = errors.New("the provider has no such message")

	// Main is the example's function main. ../../build sets it, so that this package also compiles without the example.
	Main func()

	idemdURL    = os.Getenv("IDEMD_URL")
	newExecutor = support.NewExecutor
	provider    providerClient
	queue       = support.Queue[SMS]{Parse: func(id, to, text string) SMS { return SMS{id, to, text, support.StartedAt} }}
)

func chosenResolver(search, lose, repeat idemd.Resolver[string]) idemd.Resolver[string] {
	return map[string]idemd.Resolver[string]{"search": search, "lose": lose, "repeat": repeat}[os.Getenv("EXAMPLE")]
}

// createdAtForSearch follows the README, which leaves the option out for the other resolvers. An empty note changes nothing.
func createdAtForSearch(createdAt idemd.CallOption) idemd.CallOption {
	if os.Getenv("EXAMPLE") == "search" {
		return createdAt
	}
	return idemd.WithNote("")
}

type providerClient struct{}

func (providerClient) Send(ctx context.Context, to, text string) (string, error) {
	ctx, cancel := support.Timeout(ctx, to)
	defer cancel()
	query := url.Values{"to": {to}, "text": {text}}
	return support.Call(ctx, "POST", "/messages", query, map[int]error{http.StatusTooManyRequests: ErrRateLimited})
}

func (providerClient) Find(ctx context.Context, to, text string, since time.Time) (string, error) {
	query := url.Values{"to": {to}, "text": {text}, "since_ms": {strconv.FormatInt(since.UnixMilli(), 10)}}
	return support.Call(ctx, "GET", "/messages", query, map[int]error{http.StatusNotFound: ErrNoMessage})
}
