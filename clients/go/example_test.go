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
	charges, err := idemd.New(&idemd.MemoryStore{}, "charge:")
	if err != nil {
		log.Fatal(err)
	}
	defer charges.Close()

	for _, cents := range []int{1250, 1250, 9900} {
		fingerprint, err := idemd.Digest([]any{"card-1", cents})
		if err != nil {
			log.Fatal(err)
		}
		receipt, err := idemd.Run(context.Background(), charges, "order-17", fingerprint, func(context.Context) (string, error) {
			fmt.Println("charging", cents)
			return "receipt-1", nil
		})
		switch {
		case err == nil:
			fmt.Println("acknowledge:", receipt)
		case errors.Is(err, idemd.ErrConflict):
			fmt.Println("reject:", err)
		default:
			fmt.Println("redeliver:", err)
		}
	}
	// Output:
	// charging 1250
	// acknowledge: receipt-1
	// acknowledge: receipt-1
	// reject: idemd: the key was used with another fingerprint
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
	// idemd: the work failed without an effect: connection refused
	// idemd: the work failed: timeout
	// idemd: another attempt holds the key; retry later
}

func ExampleWithResolver() {
	store := &idemd.MemoryStore{}
	findCharge := func(_ context.Context, abandoned idemd.Attempt) (string, idemd.Resolution, error) {
		// A real resolver asks the provider.
		return "receipt for " + abandoned.Key, idemd.Completed, nil
	}
	charges, _ := idemd.New(store, "charge:", idemd.WithResolver(findCharge))
	defer charges.Close()
	charge := func(context.Context) (string, error) { return "", errors.New("timeout") }

	_, err := idemd.Run(context.Background(), charges, "order-17", "1250", charge)
	fmt.Println(err)
	store.Advance(time.Minute) // The hold ends.
	fmt.Println(idemd.Run(context.Background(), charges, "order-17", "1250", charge))
	// Output:
	// idemd: the work failed: timeout
	// receipt for order-17 <nil>
}

func ExampleStep() {
	store := &idemd.MemoryStore{}
	payments, _ := idemd.New(store, "payment:", idemd.WithResumable())
	defer payments.Close()

	ledgerError := idemd.NoEffect(errors.New("connection refused"))
	pay := func(ctx context.Context, op idemd.Operation) (string, error) {
		bankKey, err := op.Derive("bank")
		if err != nil {
			return "", err
		}
		// The bank deduplicates by bankKey, so this step is repeatable.
		approval, err := idemd.Step(ctx, "authorize", func(context.Context) (string, error) {
			fmt.Println("authorizing with a key of", len(bankKey), "characters")
			return "approval-1", nil
		}, idemd.Repeatable())
		if err != nil {
			return "", err
		}
		return idemd.Step(ctx, "ledger", func(context.Context) (string, error) {
			fmt.Println("posting", approval)
			return "entry-1", ledgerError
		})
	}

	if _, err := idemd.RunOperation(context.Background(), payments, "order-17", "1250", pay); err != nil {
		fmt.Println("the first attempt failed")
	}
	ledgerError = nil
	store.Advance(time.Minute) // The hold ends, so the next call takes over.
	fmt.Println(idemd.RunOperation(context.Background(), payments, "order-17", "1250", pay))
	// Output:
	// authorizing with a key of 36 characters
	// posting approval-1
	// the first attempt failed
	// posting approval-1
	// entry-1 <nil>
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
