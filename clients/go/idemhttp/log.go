package idemhttp

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"
)

const linesPerSecondMax = 10

// logLimit bounds the rate of the log, because an outage of the store fails every request.
type logLimit struct {
	mu      sync.Mutex
	times   [linesPerSecondMax]time.Time // a ring with the times of the last lines
	oldest  int
	dropped int
}

// admit reports whether a line may be logged, and how many lines were dropped before it.
func (l *logLimit) admit() (dropped int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.times[l.oldest]) < time.Second {
		l.dropped++
		return 0, false
	}
	l.times[l.oldest], l.oldest = time.Now(), (l.oldest+1)%linesPerSecondMax
	dropped, l.dropped = l.dropped, 0
	return dropped, true
}

// warn logs no path and no error of the application, because they can name a customer.
func (x *exchange) warn(ctx context.Context, reason string) {
	dropped, ok := x.logLimit.admit()
	if !ok {
		return
	}
	attributes := []any{"route", x.route}
	if op := x.operation; op.key != "" {
		attributes = append(attributes, "key", x.StorageKey(op.principal, op.scope, op.key))
	}
	if x.cause != nil {
		attributes = append(attributes, "error", x.cause)
	}
	if dropped > 0 {
		attributes = append(attributes, "dropped_lines", dropped)
	}
	cmp.Or(x.config.Logger, slog.Default()).WarnContext(ctx, "idemhttp: "+reason, attributes...)
}
