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
		fingerprint, err := idemd.Digest([]any{"card-1", o.Cents})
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
	// reject: idemd: the key was used with another fingerprint or key ring, and that operation may have run; a retry must repeat it exactly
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
	// idemd: an earlier attempt may still be running the work; retry later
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

func ExampleStep_fallback() {
	payments, _ := idemd.New(&idemd.MemoryStore{}, "payment:", idemd.WithResumable())
	defer payments.Close()

	fmt.Println(idemd.RunOperation(context.Background(), payments, "order-17", "1250", func(ctx context.Context, _ idemd.Operation) (string, error) {
		// An error would end the attempt. The refusal is a stored value instead, so each retry takes the same branch.
		answer, err := idemd.Step(ctx, "bank-a", func(context.Context) (string, error) { return "declined", nil })
		if err != nil || answer != "declined" {
			return answer, err
		}
		return idemd.Step(ctx, "bank-b", func(context.Context) (string, error) { return "approval-1", nil })
	}))
	// Output: approval-1 <nil>
}

func ExampleResolveSteps() {
	payouts, _ := idemd.New(&idemd.MemoryStore{}, "payout:", idemd.WithResumable())
	defer payouts.Close()

	findTransfer := func(_ context.Context, abandoned idemd.Attempt) (any, idemd.Resolution, error) {
		// A real resolver asks the bank.
		if abandoned.Step == "pay:ada" {
			return "transfer-1", idemd.Completed, nil
		}
		return nil, idemd.RunAgain, nil
	}
	pay := func(ctx context.Context, _ idemd.Operation) (transfers []string, _ error) {
		if err := idemd.ResolveSteps(ctx, findTransfer); err != nil {
			return nil, err
		}
		for _, payee := range []string{"ada", "bob"} {
			// The name has the payee's id. A counter would name another payee if a retry saw another order.
			transfer, err := idemd.Step(ctx, "pay:"+payee, func(context.Context) (string, error) {
				fmt.Println("paying", payee)
				return "transfer-2", nil
			})
			if err != nil {
				return nil, err
			}
			transfers = append(transfers, transfer)
		}
		return transfers, nil
	}

	// The batch is older than the results of its steps can be, so each step needs a decision.
	lastMonth := time.Now().AddDate(0, -1, 0)
	fmt.Println(idemd.RunOperation(context.Background(), payouts, "batch-3", idemd.NoFingerprint, pay, idemd.WithCreatedAt(lastMonth)))
	// Output:
	// paying bob
	// [transfer-1 transfer-2] <nil>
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
