package idemd

import (
	"cmp"
	"log/slog"
	"slices"
	"time"
)

const (
	day          = 24 * time.Hour
	week         = 7 * day
	retentionMax = 90 * day

	renewForDefault = 15 * time.Minute
)

// Option configures an [Executor]. Each duration must be a whole number of milliseconds.
type Option interface {
	apply(*settings)
	isForExecutors()
}

// CallOption configures one call.
type CallOption interface {
	apply(*settings)
	isForCalls()
}

// SharedOption configures one call. As an [Option] of [New], it sets the default for all calls.
type SharedOption interface {
	Option
	CallOption
}

type (
	executorOption func(*settings)
	callOption     func(*settings)
	sharedOption   func(*settings)
)

func (o executorOption) apply(s *settings) { o(s) }
func (executorOption) isForExecutors()     {}

func (o callOption) apply(s *settings) { o(s) }
func (callOption) isForCalls()         {}

func (o sharedOption) apply(s *settings) { o(s) }
func (sharedOption) isForExecutors()     {}
func (sharedOption) isForCalls()         {}

type settings struct {
	hold, retention, maxRetention, renewFor  time.Duration
	retryFor, wait, confirmFor, repeatFor    time.Duration
	abortOnError, repeatable, allowPlaintext bool
	keepUnresolved, isSliding, isHTTP        bool
	name, note                               string
	onResolved                               func() // If set, it runs when the call has stored the value of its resolver.
	hasHold, hasRenewFor                     bool
	hasRing, hasRepeatFor                    bool
	createdAt                                *creationTime
	resolver                                 any // a Resolver[T]
	noEffectFor                              []error
	codec                                    Codec
	ring                                     KeyRing
	logger                                   *slog.Logger
	tracer                                   Tracer
}

// WithHold sets how long the server turns duplicates away after it has last heard from the worker: 1 ms up to the retention.
// The default is one minute, or the retention if that is shorter. docs/guides/worker.md says how to choose it.
// The work starts only if half of the hold is left when BEGIN is answered.
func WithHold(d time.Duration) SharedOption {
	return sharedOption(func(s *settings) { s.hold, s.hasHold = d, true })
}

// WithRetention sets how long the server keeps a result: 1 ms up to [WithMaxRetention]. The default is 24 hours.
// Without [WithCreatedAt], a retry after the retention runs the work again.
func WithRetention(d time.Duration) SharedOption {
	return sharedOption(func(s *settings) { s.retention = d })
}

// WithCreatedAt tells when the operation was created, so that the server does not take a late retry for a new operation.
// If the server has no record and may have forgotten one, the call is abandoned with [Attempt.Forgotten].
// That applies from nine tenths of the retention on, and to an operation from before a loss of records, such as a restore.
//
// The time must be the same in every delivery, and not after the first attempt, so take it from a field of the payload.
// The range is from 2001 to 60 s in the future. It needs [WithKeepUnresolved].
func WithCreatedAt(t time.Time) CallOption {
	return callOption(func(s *settings) { s.createdAt = &creationTime{t} })
}

// WithRenewFor renews the hold until the work has run for d. The sum of d and the hold is at most the retention.
// The default is 15 minutes, or less if the retention requires it. With 0, the hold is fixed.
func WithRenewFor(d time.Duration) SharedOption {
	return sharedOption(func(s *settings) { s.renewFor, s.hasRenewFor = d, true })
}

// WithWait sets how long a duplicate waits for the result of a pending attempt: 0 to 90 days. The default is 0.
func WithWait(d time.Duration) SharedOption {
	return sharedOption(func(s *settings) { s.wait = d })
}

// WithAbortOnError frees the key after any error or panic of the work, unless the hold is lost.
// Use it only if failed work never has an effect, even when it is cancelled. Otherwise use [WithNoEffectFor].
func WithAbortOnError() SharedOption {
	return sharedOption(func(s *settings) { s.abortOnError = true })
}

// WithResolver lets resolver decide if the call finds its operation abandoned. Pass a closure that knows the order.
// If T is not the type of the work's value, the call fails with [ErrInvalid] before it sends a command.
func WithResolver[T any](resolver Resolver[T]) CallOption {
	return callOption(func(s *settings) { s.resolver = resolver })
}

// WithCodec replaces the default [Codec].
func WithCodec(codec Codec) SharedOption {
	return sharedOption(func(s *settings) { s.codec = codec })
}

// WithMaxRetention sets the limit for retentions: 1 ms to 90 days. The default is 7 days.
// The server's idem-max-ttl-ms must allow the retention too.
func WithMaxRetention(d time.Duration) Option {
	return executorOption(func(s *settings) { s.maxRetention = d })
}

// WithKeepUnresolved sets whether the server keeps a record without a result until it is resolved. The default is true.
// With false, that record expires after the retention, and a retry then runs the work again. [Repeatable] and [WithCreatedAt] need true.
func WithKeepUnresolved(keep bool) Option {
	return executorOption(func(s *settings) { s.keepUnresolved = keep })
}

// WithRetryFor sets how long a call waits for an unavailable server before the work, as in a restart or a failover: 0 to 90 days.
// The default is 15 s. The executor logs the first failure of each outage.
func WithRetryFor(d time.Duration) Option {
	return executorOption(func(s *settings) { s.retryFor = d })
}

// WithConfirmFor sets how long a call waits for COMPLETE before [ErrUnconfirmed]: 1 ms to 7 days. The default is 30 s.
// It also limits the key ring, the check for [ErrSuperseded] and [Executor.Close].
func WithConfirmFor(d time.Duration) Option {
	return executorOption(func(s *settings) { s.confirmFor = d })
}

// WithKeyRing encrypts results and hides fingerprints. Keys stay readable. The ring must not be nil.
func WithKeyRing(ring KeyRing) Option {
	return executorOption(func(s *settings) { s.ring, s.hasRing = ring, true })
}

// WithAllowPlaintext accepts records from before [WithKeyRing].
// Remove it when the retention has passed since the migration, and no older operation is pending.
func WithAllowPlaintext() Option {
	return executorOption(func(s *settings) { s.allowPlaintext = true })
}

// WithLogger sets the logger for outages and background failures, such as a dropped result. The default is [slog.Default].
func WithLogger(logger *slog.Logger) Option {
	return executorOption(func(s *settings) { s.logger = logger })
}

// WithTracer reports each call to tracer. The package idemotel has a tracer for OpenTelemetry,
// which also puts the id of the trace into the note of each unfinished operation.
func WithTracer(tracer Tracer) Option {
	return executorOption(func(s *settings) { s.tracer = tracer })
}

// check also shortens an inherited hold and the default renewal, so that they fit the retention.
func (s *settings) check() *Error {
	if !s.hasHold {
		s.hold = min(s.hold, s.retention)
	}
	if !s.hasRenewFor {
		s.renewFor = min(renewForDefault, s.retention-s.hold)
	}
	switch {
	case slices.Contains(s.noEffectFor, nil):
		return invalid("WithNoEffectFor needs errors, not nil")
	case s.codec == nil:
		return invalid("WithCodec needs a codec, not nil")
	case s.hasRing && (s.ring == nil || len(s.ring.FingerprintSecret()) != secretBytes):
		return invalid("WithKeyRing needs a ring with a fingerprint secret of 32 bytes")
	case s.allowPlaintext && !s.hasRing:
		return invalid("WithAllowPlaintext needs WithKeyRing")
	}
	return cmp.Or(
		s.checkRepeat(),
		checkRange("WithMaxRetention", s.maxRetention, time.Millisecond, retentionMax, ""),
		checkRange("WithRetention", s.retention, time.Millisecond, s.maxRetention, "; WithMaxRetention sets that limit"),
		checkRange("WithHold", s.hold, time.Millisecond, s.retention, ", the retention"),
		checkRange("WithRenewFor", s.renewFor, 0, s.retention-s.hold, "; the renewal and the hold must fit the retention"),
		checkRange("WithRetryFor", s.retryFor, 0, retentionMax, ""),
		checkRange("WithWait", s.wait, 0, retentionMax, ""),
		checkRange("WithConfirmFor", s.confirmFor, time.Millisecond, week, ""),
	)
}

// checkExecutor checks the defaults of an executor, and completes them.
func (s *settings) checkExecutor() *Error {
	// A call with a longer retention needs the hold before check has shortened it.
	checked := *s
	if err := checked.check(); err != nil {
		return err
	}
	s.hasHold = false
	return nil
}

func checkRange(option string, d, least, most time.Duration, note string) *Error {
	if d < least || d > most || d%time.Millisecond != 0 {
		return invalid("%s is %v, expected whole milliseconds from %v to %v%s", option, d, least, most, note)
	}
	return nil
}
