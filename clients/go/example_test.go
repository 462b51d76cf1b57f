package idemd_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"idemd.example/idemd"
)

func ExampleRun() {
	// Without a resolver, an abandoned or forgotten charge fails with ErrAbandoned until an operator resolves it.
	charges, err := idemd.New(&idemd.MemoryStore{}, "charge:", idemd.WithRetention(7*24*time.Hour))
	if err != nil {
		log.Fatal(err)
	}
	defer charges.Close()

	type order struct {
		ID        string
		Cents     int
		CreatedAt time.Time // The producer sets this field once, so it is equal in every delivery.
	}
	createdAt := time.Now()
	for _, o := range []order{{"order-17", 1250, createdAt}, {"order-17", 1250, createdAt}, {"order-17", 9900, createdAt}} {
		fingerprint, err := idemd.Digest([]any{"tok-1", o.Cents})
		if err != nil {
			log.Fatal(err)
		}
		receipt, err := idemd.Run(context.Background(), charges, o.ID, fingerprint, func(context.Context) (string, error) {
			fmt.Println("charging", o.Cents)
			return "receipt-1", nil
		}, idemd.WithCreatedAt(o.CreatedAt))
		switch {
		case err == nil:
			fmt.Println("acknowledge:", receipt)
		case idemd.IsRetryable(err):
			fmt.Println("redeliver:", err)
		default:
			fmt.Println("reject:", err)
		}
	}
	// Output:
	// charging 1250
	// acknowledge: receipt-1
	// acknowledge: receipt-1
	// reject: idemd: key "charge:order-17": the key was used with another fingerprint or key ring, and that operation may have run; a retry must repeat it exactly
}

func ExampleExecute() {
	mails, _ := idemd.New(&idemd.MemoryStore{}, "welcome:")
	defer mails.Close()
	send := func(context.Context) (int, error) { return 7, nil }

	for range 2 {
		outcome, err := idemd.Execute(context.Background(), mails, "user-3", idemd.NoFingerprint, send)
		switch outcome := outcome.(type) {
		case idemd.Executed[int]:
			fmt.Println("sent now:", outcome.Value)
		case idemd.Replayed[int]:
			fmt.Println("sent before:", outcome.Value)
		default:
			fmt.Println("no result:", outcome, err)
		}
	}
	// Output:
	// sent now: 7
	// sent before: 7
}

func ExampleWithNoEffectFor() {
	mails, _ := idemd.New(&idemd.MemoryStore{}, "welcome:")
	defer mails.Close()
	errRateLimited := errors.New("too many requests")

	for _, failure := range []error{errRateLimited, nil} {
		send := func(context.Context) (string, error) { return "mail-7", failure }
		id, err := idemd.Run(context.Background(), mails, "user-3", idemd.NoFingerprint, send, idemd.WithNoEffectFor(errRateLimited))
		fmt.Printf("%q %v\n", id, errors.Is(err, errRateLimited))
	}
	// Output:
	// "" true
	// "mail-7" false
}

func ExampleNoEffect() {
	mails, _ := idemd.New(&idemd.MemoryStore{}, "welcome:")
	defer mails.Close()

	for _, failure := range []error{idemd.NoEffect(errors.New("connection refused")), errors.New("timeout"), nil} {
		_, err := idemd.Run(context.Background(), mails, "user-3", idemd.NoFingerprint, func(context.Context) (int, error) {
			return 7, failure
		})
		fmt.Println(err)
	}
	// Output:
	// idemd: key "welcome:user-3": the work reported that this attempt had no effect: connection refused
	// idemd: key "welcome:user-3": the work failed: timeout
	// idemd: key "welcome:user-3": an earlier attempt may still be running the work; retry later
}

func ExampleWithResolver() {
	store := &idemd.MemoryStore{}
	findCharge := func(_ context.Context, abandoned idemd.Attempt) (string, idemd.Resolution, error) {
		// A real resolver asks the provider.
		return "receipt for " + abandoned.Key, idemd.Completed, nil
	}
	charges, _ := idemd.New(store, "charge:")
	defer charges.Close()
	charge := func(context.Context) (string, error) { return "", errors.New("timeout") }
	createdAt := idemd.WithCreatedAt(time.Now()) // A real worker takes this time from the order.

	_, err := idemd.Run(context.Background(), charges, "order-17", "1250", charge, createdAt, idemd.WithResolver(findCharge))
	fmt.Println(err)
	store.Advance(time.Minute) // The hold ends.
	fmt.Println(idemd.Run(context.Background(), charges, "order-17", "1250", charge, createdAt, idemd.WithResolver(findCharge)))
	// Output:
	// idemd: key "charge:order-17": the work failed: timeout
	// receipt for order-17 <nil>
}

func ExampleWithCreatedAt() {
	charges, _ := idemd.New(&idemd.MemoryStore{}, "charge:", idemd.WithRetention(7*24*time.Hour))
	defer charges.Close()
	charge := func(context.Context) (string, error) { return "receipt-1", nil }

	// A result from last month has expired, so the server cannot know whether this order was charged.
	lastMonth := time.Now().AddDate(0, -1, 0)
	_, err := idemd.Run(context.Background(), charges, "order-17", "1250", charge, idemd.WithCreatedAt(lastMonth))
	if failure, ok := errors.AsType[*idemd.Error](err); ok {
		fmt.Println(string(failure.Kind), failure.Forgotten)
	}
	// Output: abandoned true
}

// A payment with several effects makes one call for each effect. A retry replays the effects that are done, and runs the rest.
func Example_severalEffects() {
	store := &idemd.MemoryStore{}
	// The bank deduplicates by the derived key, so only the authorization is repeatable.
	authorizations, _ := idemd.New(store, "payment:authorize:", idemd.Repeatable())
	defer authorizations.Close()
	entries, _ := idemd.New(store, "payment:ledger:")
	defer entries.Close()

	ledgerError := idemd.NoEffect(errors.New("connection refused"))
	pay := func(ctx context.Context, order Order) (string, error) {
		// Each call gets the order's fingerprint and creation time.
		fingerprint, err := idemd.Digest([]any{order.CardToken, order.Cents})
		if err != nil {
			return "", err
		}
		createdAt := idemd.WithCreatedAt(order.CreatedAt)

		approval, err := idemd.RunOperation(ctx, authorizations, order.ID, fingerprint, func(_ context.Context, op idemd.Operation) (string, error) {
			bankKey, err := op.Derive("bank")
			if err != nil {
				return "", err
			}
			fmt.Println("authorizing with a key of", len(bankKey), "characters")
			return "approval-1", nil
		}, createdAt)
		if err != nil {
			return "", err
		}
		return idemd.Run(ctx, entries, order.ID, fingerprint, func(context.Context) (string, error) {
			fmt.Println("posting", approval)
			return "entry-1", ledgerError
		}, createdAt)
	}

	order := Order{"order-17", "tok-1", 1250, time.Now()}
	if _, err := pay(context.Background(), order); err != nil {
		fmt.Println("the first attempt failed")
	}
	ledgerError = nil
	fmt.Println(pay(context.Background(), order))
	// Output:
	// authorizing with a key of 36 characters
	// posting approval-1
	// the first attempt failed
	// posting approval-1
	// entry-1 <nil>
}

// A fallback follows a failure that the work has returned as its value, because each retry replays that value and takes the same branch.
// After an error, a retry could succeed at the first bank, and the customer would pay twice.
func Example_fallback() {
	store := &idemd.MemoryStore{}
	bankA, _ := idemd.New(store, "payment:bank-a:")
	defer bankA.Close()
	bankB, _ := idemd.New(store, "payment:bank-b:")
	defer bankB.Close()

	createdAt := idemd.WithCreatedAt(time.Now())
	pay := func(ctx context.Context) (string, error) {
		answer, err := idemd.Run(ctx, bankA, "order-17", "1250", func(context.Context) (string, error) {
			fmt.Println("asking bank A")
			return "declined", nil
		}, createdAt)
		if err != nil || answer != "declined" {
			return answer, err
		}
		return idemd.Run(ctx, bankB, "order-17", "1250", func(context.Context) (string, error) {
			fmt.Println("asking bank B")
			return "approval-1", nil
		}, createdAt)
	}

	for range 2 {
		fmt.Println(pay(context.Background()))
	}
	// Output:
	// asking bank A
	// asking bank B
	// approval-1 <nil>
	// approval-1 <nil>
}

func ExampleOpenCluster() {
	store, err := idemd.OpenCluster("payments", []string{"rediss://a.example:7379", "rediss://b.example:7379", "rediss://c.example:7379"},
		idemd.WithLogin("payments", "a password"), idemd.WithDeployment("5f0c1e0a9d3b4c7e8a6f2b1d0c9e8f7a"))
	if err != nil {
		log.Fatal(err)
	}
	defer store.Close()
	fmt.Println(store)
	// Output: idemd at a.example:7379, b.example:7379, c.example:7379
}
