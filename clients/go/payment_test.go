package idemd_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"idemd.example/idemd"
)

type Order struct {
	ID, CardToken string
	Cents         int
	CreatedAt     time.Time
}

var ErrDeclined = errors.New("declined")

// faults has the error for the first call of each method.
type faults map[string]error

func (f faults) take(method string) error {
	defer delete(f, method)
	return f[method]
}

// Bank deduplicates by the key. Each of its faults but a decline follows the charge.
type Bank struct {
	faults
	charges map[string]string
}

func (b *Bank) Charge(_ context.Context, key, _ string, _ int) (string, error) {
	err := b.take("Charge")
	if err != ErrDeclined && b.charges[key] == "" {
		b.charges[key] = fmt.Sprint("charge-", len(b.charges)+1)
	}
	return b.charges[key], err
}

type Database struct {
	faults
	rows map[string]Payment
}

func (d *Database) Find(_ context.Context, id string) (_ Payment, found bool, _ error) {
	payment, found := d.rows[id]
	return payment, found, nil
}

func (d *Database) InsertIfAbsent(_ context.Context, id string, payment Payment) error {
	err := d.take("InsertIfAbsent")
	if _, found := d.rows[id]; !found && err == nil {
		d.rows[id] = payment
	}
	return err
}

type Shop struct {
	bank   *Bank
	db     *Database
	orders *idemd.Executor
}

// Results are stored as JSON, so all fields must be exported.
type Payment struct {
	ChargeID string
	Declined bool
}

func (s *Shop) place(ctx context.Context, id string, order Order) (Payment, error) {
	if payment, found, err := s.db.Find(ctx, id); found || err != nil {
		return payment, err
	}
	limited, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	chargeID, err := s.bank.Charge(limited, id, order.CardToken, order.Cents)
	if errors.Is(err, ErrDeclined) {
		return Payment{Declined: true}, nil
	} else if err != nil {
		return Payment{}, err
	}
	payment := Payment{ChargeID: chargeID}
	return payment, s.db.InsertIfAbsent(ctx, id, payment)
}

func newOrders(store idemd.Store) (*idemd.Executor, error) {
	return idemd.New(store, "shop:order:", idemd.Repeatable(), idemd.WithHold(30*time.Second))
}

func (s *Shop) pay(ctx context.Context, order Order) (Payment, error) {
	fingerprint, err := idemd.Digest([]any{order.CardToken, order.Cents})
	if err != nil {
		return Payment{}, err
	}
	return idemd.RunOperation(ctx, s.orders, order.ID, fingerprint, func(ctx context.Context, op idemd.Operation) (Payment, error) {
		id, err := op.Derive("order")
		if err != nil {
			return Payment{}, err
		}
		return s.place(ctx, id, order)
	}, idemd.WithCreatedAt(order.CreatedAt))
}

// An order is delivered twice within its hold, and once after it.
func Example_payment() {
	order := Order{"order-17", "tok-1", 1250, time.Now()}
	for _, f := range []faults{{"Charge": ErrDeclined}, {"Charge": context.DeadlineExceeded}, {"InsertIfAbsent": errors.New("the disk is full")}} {
		store := &idemd.MemoryStore{}
		orders, _ := newOrders(store)
		shop := &Shop{&Bank{f, map[string]string{}}, &Database{f, map[string]Payment{}}, orders}
		for range 3 {
			payment, err := shop.pay(context.Background(), order)
			if failed, ok := errors.AsType[*idemd.Error](err); ok {
				fmt.Print(string(failed.Kind), ", ")
				store.Advance(failed.RetryAfter)
			} else {
				fmt.Print(payment, ", ")
			}
		}
		fmt.Println("charges:", len(shop.bank.charges), "rows:", len(shop.db.rows))
		orders.Close()
	}
	// Output:
	// { true}, { true}, { true}, charges: 0 rows: 0
	// work, pending, {charge-1 false}, charges: 1 rows: 1
	// work, pending, {charge-1 false}, charges: 1 rows: 1
}
