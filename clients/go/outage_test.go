package idemd

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	h "idemd.example/idemd/internal/harness"
)

func TestEachOutageIsOutlastedAndLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		var end time.Time
		store := &faultyStore{hook: func(string) error {
			if time.Now().Before(end) {
				return &storeError{address: "db:7379", cause: errProvider}
			}
			return nil
		}}
		e := newExecutor(t, store, WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		for outage := range 2 {
			end = time.Now().Add(14 * time.Second)
			var calls sync.WaitGroup
			for i := range 20 {
				calls.Go(func() { is(t, try(e, fmt.Sprint(outage, i), returning(7)), nil) })
			}
			calls.Wait()
			h.Equal(t, strings.Count(log.String(), "\n"), outage+1)
		}
		h.Contains(t, log.String(), `address=db:7379 error="the provider failed`)

		start := time.Now()
		end = start.Add(time.Hour)
		is(t, try(e, "k", mustNotRun), ErrStore)
		h.Equal(t, time.Since(start).Milliseconds(), h.Vector[int64]("defaults", "retry_for_ms"))
	})
}

func TestHealthyShardDoesNotEndTheOutageOfAnother(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	healthy, dead := h.Node(t).Ready().Address, h.Address()
	store := h.Must(OpenShards([]string{"redis://" + dead}, patient))
	store.routes.ranges = []slotRange{{slotOf("up"), slotOf("up"), healthy}, {0, slotCount - 1, dead}}
	e := connected(t, store, WithRetryFor(0), WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	for range 3 {
		is(t, try(e, "{down}", mustNotRun), ErrStore)
		is(t, try(e, "{up}", returning(7)), nil)
	}
	h.Equal(t, strings.Count(log.String(), "\n"), 1)
	h.Contains(t, log.String(), "address="+dead)
}
