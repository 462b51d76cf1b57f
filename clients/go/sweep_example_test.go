package idemd_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"idemd.example/idemd"
)

// findMessage stands for a search at a provider that has sent only the first message.
func findMessage(_ context.Context, abandoned idemd.Attempt) (string, idemd.Resolution, error) {
	if abandoned.Key == "sms-1" {
		return "message-1", idemd.Completed, nil
	}
	return "", idemd.RunAgain, nil
}

type Queue struct{}

func (Queue) Enqueue(id string) { fmt.Println("enqueued", id) }

func sweep(ctx context.Context, once *idemd.Executor, queue Queue) error {
	for report, err := range idemd.Sweep(ctx, once, "sms", findMessage) {
		if err != nil {
			return err
		}
		if report.Outcome == idemd.SweepRunAgain {
			queue.Enqueue(report.Key)
		}
	}
	return nil
}

func ExampleSweep() {
	ctx, store := context.Background(), &idemd.MemoryStore{}
	once, _ := idemd.New(store, "shop:sms:")
	defer once.Close()
	send := func(context.Context) (string, error) { return "", errors.New("timeout") }
	for _, id := range []string{"sms-1", "sms-2"} {
		idemd.Run(ctx, once, id, idemd.NoFingerprint, send, idemd.WithName("sms"))
	}
	store.Advance(time.Minute) // The holds end.

	if err := sweep(ctx, once, Queue{}); err != nil {
		log.Fatal(err)
	}
	fmt.Println(idemd.Run(ctx, once, "sms-1", idemd.NoFingerprint, send))
	// Output:
	// enqueued sms-2
	// message-1 <nil>
}
