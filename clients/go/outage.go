package idemd

import (
	"context"
	"fmt"
	"time"
)

// retry calls try until it succeeds, fails with an error that no restart or failover explains, or fails after end.
func retry(ctx context.Context, end time.Time, try func() error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	for failures := 0; ; failures++ {
		err := try()
		if err == nil || !isOutage(err) || !time.Now().Before(end) {
			return err
		}
		sleep(ctx, min(backoff(failures), time.Until(end)))
		if reason := ctx.Err(); reason != nil {
			return fmt.Errorf("%w; the last error was: %w", reason, err)
		}
	}
}

// read sends a command that changes nothing, and repeats it during an outage for the time of [WithRetryFor].
func (r *record) read(ctx context.Context, c command) (reply any, _ error) {
	c.needsFreshConnection = r.retryFor == 0
	err := retry(ctx, time.Now().Add(r.retryFor), func() (err error) {
		reply, err = r.confirmer.sendWatched(ctx, c)
		return err
	})
	return reply, err
}

// sendWatched sends a command once, and notes the start or the end of an outage.
func (s *confirmer) sendWatched(ctx context.Context, c command) (any, error) {
	reply, err := s.store.send(ctx, c)
	if err != nil {
		s.logOutage(ctx, c.slot(), err)
		return nil, explainOlderServer(c, err)
	}
	// The answers of a healthy shard must not end the outage of another one, or each failed call would log a line.
	if failed := s.outageSlot.Load(); failed != nil && s.store.isOneShard(*failed, c.slot()) {
		s.outageSlot.CompareAndSwap(failed, nil)
	}
	return reply, nil
}

// logOutage logs only the first failure of an outage. A caller's cancellation says nothing about the server.
func (s *confirmer) logOutage(ctx context.Context, slot int64, err error) {
	if isOutage(err) && ctx.Err() == nil && s.outageSlot.CompareAndSwap(nil, &slot) {
		s.log().Warn("idemd: the server is unavailable; calls wait for it for the time of WithRetryFor", "address", addressOf(s.store, err), "error", err)
	}
}
