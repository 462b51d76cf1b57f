package idemd

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"time"
)

// NoFingerprint says that the key alone identifies the work. A call with other arguments then gets the first result.
const NoFingerprint = "-"

const (
	tokenBytesMax  = 128
	resultBytesMax = 4 << 20
	keyBytesMax    = 4096
)

// Executor has the settings for calls, and repeats commands whose reply was lost. Create one for each kind of work.
type Executor struct {
	prefix    string
	defaults  settings
	confirmer *confirmer
}

// New returns an executor whose keys begin with prefix, such as "charge:". It opens no connection.
//
// Give each kind of work its own prefix, so that a refund never replays a charge.
// An empty prefix or a wrong option is [ErrInvalid].
func New(store Store, prefix string, options ...Option) (*Executor, error) {
	if store == nil || reflect.ValueOf(store).IsZero() {
		return nil, invalid("the store is nil")
	}
	if prefix == "" {
		return nil, invalid("the prefix is empty; pass a prefix that only this kind of work uses")
	}
	s := settings{
		hold: time.Minute, retention: day, maxRetention: week, confirmFor: 30 * time.Second, repeatFor: repeatForDefault,
		retryFor: 15 * time.Second, keepUnresolved: true, codec: jsonCodec{},
	}
	for _, option := range options {
		option.apply(&s)
	}
	if err := s.checkExecutor(); err != nil {
		return nil, err
	}
	return &Executor{prefix: prefix, defaults: s, confirmer: newConfirmer(store, s.logger)}, nil
}

// Idle waits until no call runs and no command needs a repeat. It returns ctx.Err() if ctx ends first.
func (e *Executor) Idle(ctx context.Context) error { return e.confirmer.idle(ctx) }

// Close rejects new calls with [ErrStore], and waits like [Executor.Idle] for the time of [WithConfirmFor].
// It then stops the executor's goroutines. An error means that keys may stay pending.
//
// Close the store afterwards.
func (e *Executor) Close() error { return e.confirmer.close(e.defaults.confirmFor) }

// Run returns the value of work, which runs in this call, or else the stored result for this key.
// Every other outcome is an [*Error], so a consumer can acknowledge its message if the error is nil, and otherwise asks [IsRetryable].
// If another attempt has taken the record while the work ran, the call fails with [ErrSuperseded].
//
// The key must not be empty, and has at most 4096 bytes together with the prefix.
// The fingerprint has 1 to 128 bytes: pass a [Digest] or [NoFingerprint].
// The value passes through the [Codec], and may have 4 MiB when it is encoded.
func Run[T any](ctx context.Context, e *Executor, key, fingerprint string, work func(context.Context) (T, error), options ...CallOption) (T, error) {
	r := &record{callKey: key, fingerprint: fingerprint, wantsValue: true}
	return callForValue(ctx, e, r, work, options)
}

// Execute is like [Run], but returns an [Outcome]. A nil error does not mean that the work has run.
// In place of [ErrSuperseded], it returns an [Executed] that is not stored.
func Execute[T any](ctx context.Context, e *Executor, key, fingerprint string, work func(context.Context) (T, error), options ...CallOption) (Outcome[T], error) {
	return call(ctx, e, &record{callKey: key, fingerprint: fingerprint}, work, options)
}

// RunOperation is like [Run], and passes an [Operation] to the work, which can then derive a provider's key.
func RunOperation[T any](ctx context.Context, e *Executor, key, fingerprint string, work func(context.Context, Operation) (T, error), options ...CallOption) (T, error) {
	r := &record{callKey: key, fingerprint: fingerprint, wantsFence: true, wantsValue: true}
	return callForValue(ctx, e, r, withOperation(work), options)
}

// ExecuteOperation is like [Execute], and passes an [Operation] to the work.
func ExecuteOperation[T any](ctx context.Context, e *Executor, key, fingerprint string, work func(context.Context, Operation) (T, error), options ...CallOption) (Outcome[T], error) {
	return call(ctx, e, &record{callKey: key, fingerprint: fingerprint, wantsFence: true}, withOperation(work), options)
}

func withOperation[T any](work func(context.Context, Operation) (T, error)) func(context.Context) (T, error) {
	if work == nil {
		return nil // The call reports it.
	}
	return func(ctx context.Context) (T, error) {
		c := claimOf(ctx)
		return work(ctx, Operation{Key: c.callKey, Fence: c.fence, prefix: c.prefix})
	}
}

func callForValue[T any](ctx context.Context, e *Executor, r *record, work func(context.Context) (T, error), options []CallOption) (zero T, _ error) {
	outcome, err := call(ctx, e, r, work, options)
	if err != nil {
		return zero, err
	}
	value, failure := outcome.result()
	if failure != nil {
		return zero, r.addKey(failure)
	}
	return value, nil
}

func call[T any](ctx context.Context, e *Executor, r *record, work func(context.Context) (T, error), options []CallOption) (Outcome[T], error) {
	r.settings, r.confirmer, r.prefix, r.key = e.defaults, e.confirmer, e.prefix, e.prefix+r.callKey
	for _, option := range options {
		option.apply(&r.settings)
	}
	outcome, err := traced(ctx, r, func(ctx context.Context) (Outcome[T], *Error) {
		if err := r.checkCall(); err != nil {
			return nil, err
		}
		if !e.confirmer.enter(claimOf(ctx) != nil) {
			return nil, fail(ErrStore, errors.New("the executor is closed"))
		}
		defer e.confirmer.leave()
		if err := r.protect(ctx); err != nil {
			return nil, err
		}
		return execute(ctx, r, work)
	})
	if err != nil {
		return nil, r.addKey(err)
	}
	return outcome, nil
}

// addKey leaves the error of an HTTP request without a key, because the middleware logs that error.
func (r *record) addKey(err *Error) *Error {
	if !r.isHTTP {
		err.Key, err.fullKey = r.callKey, r.key
	}
	return err
}

func (r *record) checkCall() *Error {
	switch {
	case r.callKey == "" || len(r.key) > keyBytesMax:
		return invalid("the key has %d bytes, expected 1 to %d", len(r.callKey), keyBytesMax-len(r.prefix))
	case r.fingerprint == "" || len(r.fingerprint) > tokenBytesMax:
		return invalid("the fingerprint has %d bytes, expected 1 to 128; pass a Digest or NoFingerprint", len(r.fingerprint))
	case r.createdAt != nil && !r.keepUnresolved:
		return invalid("WithCreatedAt needs WithKeepUnresolved(true), which is the default")
	case r.createdAt != nil:
		return cmp.Or(r.createdAt.check(), r.checkLabel(), r.check())
	}
	return cmp.Or(r.checkLabel(), r.check())
}
