package idemd

import (
	"context"
	"time"
)

// Outcome is one of [Executed], [Replayed], [Pending], [Abandoned] and [Conflict]. Use a type switch.
type Outcome[T any] interface {
	// String names the outcome. It omits the value.
	String() string
	result() (T, *Error)
}

// Executed means that the work ran in this call.
type Executed[T any] struct {
	Value  T    // Value equals the value of a replay.
	Stored bool // Stored is false if the record had expired, or was deleted, resolved or taken over.
}

// Replayed means that the operation has a stored result, from an earlier call or from a resolver.
type Replayed[T any] struct {
	Value T // Value is the stored value.
}

// Pending means that another attempt is running, or has failed and still has its hold.
type Pending[T any] struct {
	RetryAfter time.Duration // RetryAfter is [Error.RetryAfter].
}

// Abandoned means that the hold of an attempt has ended without a result, or that the server may have forgotten an attempt.
type Abandoned[T any] struct{ Attempt }

// Conflict means that the key was used with another fingerprint.
type Conflict[T any] struct{}

// String returns "executed".
func (Executed[T]) String() string { return "executed" }

// String returns "replayed".
func (Replayed[T]) String() string { return "replayed" }

// String returns "pending".
func (Pending[T]) String() string { return "pending" }

// String returns "abandoned".
func (Abandoned[T]) String() string { return "abandoned" }

// String returns "conflict".
func (Conflict[T]) String() string { return "conflict" }

func (o Executed[T]) result() (T, *Error)         { return o.Value, nil }
func (o Replayed[T]) result() (T, *Error)         { return o.Value, nil }
func (o Abandoned[T]) result() (zero T, _ *Error) { return zero, o.unresolved(nil) }
func (Conflict[T]) result() (zero T, _ *Error)    { return zero, fail(ErrConflict, nil) }

func (o Pending[T]) result() (zero T, _ *Error) {
	return zero, &Error{Kind: ErrPending, RetryAfter: o.RetryAfter}
}

// Attempt describes an abandoned attempt.
type Attempt struct {
	Key   string    // Key is the key of the call, without the prefix.
	Owner string    // Owner identifies the attempt.
	Since time.Time // Since is the end of the hold, on the server's clock.
	// CreatedAt is the operation's creation time, on the server's clock: its first BEGIN, or the earlier time of [WithCreatedAt].
	// Only a [Resolver] gets it. It is zero for a record that was begun with WithKeepUnresolved(false).
	CreatedAt time.Time
	// Forgotten means that the server has no record of an attempt, but may have lost one. The work may never have run.
	Forgotten bool
	// Name and Note are those of the abandoned attempt, from [WithName] and [WithNote]. TraceID identifies that attempt's trace.
	// Only a [Resolver] gets them, and each can be empty. Any client of the server can write them, so treat them as untrusted text.
	Name, Note, TraceID string

	prefix             string
	requestFingerprint *string // A pointer keeps it out of formatted output, where it would allow guesses of the request.
}

func (a Attempt) unresolved(cause error) *Error {
	return &Error{Kind: ErrAbandoned, Forgotten: a.Forgotten, cause: cause}
}

// Derive returns the result of the attempt's [Operation.Derive].
func (a Attempt) Derive(name string) (string, error) {
	if a.requestFingerprint != nil {
		// A client can reuse its key for another request after the retention.
		return derive(a.prefix+a.Key+"\x00"+*a.requestFingerprint, name)
	}
	return derive(a.prefix+a.Key, name)
}

// Resolver finds out whether an abandoned attempt took effect. Its value counts only with [Completed].
//
// It gets the context of the call, and no other time limit. After an error, the call fails with [ErrAbandoned] and wraps that error.
// A value that cannot be stored is [ErrUnstorable].
// After [RunAgain], the call can find the operation forgotten, and then asks the resolver again.
// [Sweep] asks a resolver without a call.
type Resolver[T any] func(ctx context.Context, abandoned Attempt) (T, Resolution, error)

// Resolution is the decision of a [Resolver].
type Resolution int

const (
	// Unknown leaves the record abandoned.
	Unknown Resolution = iota
	// Completed stores the resolver's value as the result.
	Completed
	// RunAgain aborts the attempt and runs the work. ABORT does not stop the old worker.
	// Choose RunAgain only if that worker can no longer act, or if the provider deduplicates.
	RunAgain
)
