// Package support has what both printed workers need: an executor with the test's hold, an HTTP client and a queue.
package support

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"apps/shop"

	"idemd.example/idemd"
)

var (
	divisor = time.Duration(shop.Must(strconv.Atoi(os.Getenv("TIME_DIVISOR"))))
	// The transport resends a request only on a connection that it has used before.
	client = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
)

// StartedAt is the creation time of every delivery, because the test's deliveries carry no time.
// After a kill, the server's record still has the earlier time.
var StartedAt = time.Now()

// NewExecutor is idemd.New, with a shorter hold if the test asks for one.
func NewExecutor(store idemd.Store, prefix string, options ...idemd.Option) (*idemd.Executor, error) {
	if divisor != 1 {
		options = append(options, idemd.WithHold((time.Minute / divisor).Truncate(time.Millisecond)))
	}
	return idemd.New(store, prefix, options...)
}

// Timeout changes the example's timeout for the cards and recipients "slow" and "late".
func Timeout(ctx context.Context, name string) (context.Context, context.CancelFunc) {
	switch deadline, hasDeadline := ctx.Deadline(); {
	case name == "slow":
		return context.WithCancel(context.WithoutCancel(ctx))
	case name == "late" && hasDeadline:
		return context.WithTimeout(ctx, time.Until(deadline)/divisor)
	}
	return context.WithCancel(ctx)
}

// Call sends a request to the provider, and returns the body of a success. known has the errors for some other statuses.
func Call(ctx context.Context, method, path string, query url.Values, known map[int]error) (string, error) {
	request := shop.Must(http.NewRequestWithContext(ctx, method, os.Getenv("PROVIDER_URL")+path+"?"+query.Encode(), nil))
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if err := known[response.StatusCode]; err != nil {
		return "", err
	}
	if response.StatusCode/100 != 2 {
		return "", fmt.Errorf("the provider responded with %s", response.Status)
	}
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

// Queue delivers the lines of the standard input. A delivery prints as its id.
type Queue[T fmt.Stringer] struct {
	Parse func(id, second, third string) T
}

// Consume handles all deliveries concurrently.
func (q Queue[T]) Consume(handle func(T)) {
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fields := strings.SplitN(lines.Text(), " ", 3)
		go handle(q.Parse(fields[0], fields[1], fields[2]))
	}
}

// Ack reports a result.
func (Queue[T]) Ack(delivery T, receipt string) { fmt.Println("ack", delivery, receipt) }

// RetryLater asks the test for another delivery.
func (Queue[T]) RetryLater(delivery T, _ error) { fmt.Println("retry", delivery) }

// Postpone is like RetryLater, because the test does not limit the attempts.
func (Queue[T]) Postpone(delivery T) { fmt.Println("retry", delivery) }

// DeadLetter reports that no retry can succeed.
func (Queue[T]) DeadLetter(delivery T, _ error) { fmt.Println("dead-letter", delivery) }
