package idemd_test

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"idemd.example/idemd"
)

type Order struct {
	ID, Card  string
	Cents     int
	CreatedAt time.Time
}

var ErrDeclined = errors.New("declined")

// Bank fails its first request with failure. Only a timeout follows a charge.
type Bank struct {
	failure  error
	requests int
}

func (b *Bank) Charge(_ context.Context, _, _ string, _ int) (string, error) {
	b.requests++
	if b.requests == 1 {
		return "", b.failure
	}
	return "new", nil
}

func (b *Bank) FindPayment(context.Context, string) (payment Payment, found bool, err error) {
	return Payment{ChargeID: "found"}, errors.Is(b.failure, context.DeadlineExceeded), nil
}

// Results are stored as JSON, so all fields must be exported.
type Payment struct {
	ChargeID string
	Declined bool
}

func newCharges(store idemd.Store, bank *Bank) (*idemd.Executor, error) {
	askBank := func(ctx context.Context, abandoned idemd.Attempt) (Payment, idemd.Resolution, error) {
		payment, found, err := bank.FindPayment(ctx, abandoned.Key)
		switch {
		case err != nil:
			return Payment{}, idemd.Unknown, err
		case found:
			return payment, idemd.Completed, nil
		}
		return Payment{}, idemd.RunAgain, nil
	}
	return idemd.New(store, "shop:charge:",
		idemd.WithHold(time.Minute), idemd.WithRetention(7*24*time.Hour), idemd.WithResolver(askBank))
}

func pay(ctx context.Context, charges *idemd.Executor, bank *Bank, order Order) (Payment, error) {
	fingerprint, err := idemd.Digest([]any{order.Card, order.Cents})
	if err != nil {
		return Payment{}, err
	}
	return idemd.Run(ctx, charges, order.ID, fingerprint, func(ctx context.Context) (Payment, error) {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		id, err := bank.Charge(ctx, order.ID, order.Card, order.Cents)
		switch {
		case errors.Is(err, ErrDeclined):
			return Payment{Declined: true}, nil
		case errors.Is(err, syscall.ECONNREFUSED):
			return Payment{}, idemd.NoEffect(err)
		}
		return Payment{ChargeID: id}, err
	}, idemd.WithCreatedAt(order.CreatedAt))
}

// An order is delivered twice within its hold, and once after it.
func Example_payment() {
	order := Order{"order-17", "card-1", 1250, time.Now()}
	for _, failure := range []error{ErrDeclined, syscall.ECONNREFUSED, context.DeadlineExceeded} {
		store, bank := &idemd.MemoryStore{}, &Bank{failure: failure}
		charges, _ := newCharges(store, bank)
		for _, pause := range []time.Duration{0, 0, time.Minute} {
			store.Advance(pause)
			payment, err := pay(context.Background(), charges, bank, order)
			if failed, ok := errors.AsType[*idemd.Error](err); ok {
				fmt.Print(string(failed.Kind), ", ")
			} else {
				fmt.Print(payment, ", ")
			}
		}
		fmt.Println("requests:", bank.requests)
		charges.Close()
	}
	// Output:
	// { true}, { true}, { true}, requests: 1
	// no_effect, {new false}, {new false}, requests: 2
	// work, pending, {found false}, requests: 1
}
