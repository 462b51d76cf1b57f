// Package shop has the parts of the applications that do not depend on a framework. ../../README.md specifies them.
package shop

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"syscall"
)

// Charge is a request to the provider.
type Charge struct {
	ID    string `json:"id"`
	User  string `json:"user"`
	Card  string `json:"card"`
	Cents int    `json:"cents"`
}

// Reply is the provider's reply.
type Reply struct {
	Answer, Charge string
	Status         int
}

// DeclinedError means that the provider has declined the card.
type DeclinedError struct{ Code, Charge string }

func (e *DeclinedError) Error() string { return "the card was declined" }

// ErrUnreachable means that the provider has refused the connection.
var ErrUnreachable = errors.New("the provider is unreachable")

// Pay charges a card at the provider that the request names.
func Pay(r *http.Request, charge Charge) (Reply, error) {
	reply, err := post(context.WithoutCancel(r.Context()), r.Header.Get("X-Provider")+"/charges", charge)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return reply, fmt.Errorf("%w: %v", ErrUnreachable, err)
	case reply.Answer == "decline":
		return reply, &DeclinedError{Code: "card_declined", Charge: reply.Charge}
	case reply.Answer == "crash":
		panic("the provider's reply has triggered a bug")
	}
	return reply, err
}

func post(ctx context.Context, url string, value any) (reply Reply, _ error) {
	body, err := json.Marshal(value)
	if err != nil {
		return reply, err
	}
	request, err := http.NewRequestWithContext(ctx, "POST", url, bytes.NewReader(body))
	if err != nil {
		return reply, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return reply, err
	}
	defer response.Body.Close()
	err = json.NewDecoder(response.Body).Decode(&reply)
	return reply, err
}

// Peek reads the body if the request asks for that, as the check of a signature would.
func Peek(r *http.Request) {
	switch r.Header.Get("X-Peek") {
	case "keep":
		body, _ := io.ReadAll(r.Body) // The handler rejects a truncated body.
		r.Body = io.NopCloser(bytes.NewReader(body))
	case "consume":
		io.Copy(io.Discard, r.Body)
	}
}

// Serve listens on a free port, and reports it to the runner.
func Serve(app http.Handler) {
	listener := Must(net.Listen("tcp", "127.0.0.1:0"))
	fmt.Println("ready", listener.Addr().(*net.TCPAddr).Port)
	log.Fatal(http.Serve(listener, app))
}

// Must ends the program after an error.
func Must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
