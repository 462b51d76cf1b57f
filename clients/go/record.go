package idemd

import (
	"context"
	"errors"
	"fmt"
	"reflect"
)

// record describes the IDEM record of a call. This file takes it from BEGIN to COMPLETE.
type record struct {
	settings
	confirmer        *confirmer
	prefix, callKey  string
	key, fingerprint string // as the server stores them
	plainFingerprint string // During a migration, BEGIN tries this fingerprint after a conflict.
	encryption       *encryptionKey
	wantsFence       bool
	wantsValue       bool // The caller gets no Outcome, so only an error can report a second run.
	isResolved       bool // The server has stored the value of this caller's resolver.
	// isTakeover means that BEGIN has REPEAT, so an earlier attempt may have had its effect. ABORT would let the work run at any age.
	isTakeover bool
}

func execute[T any](ctx context.Context, r *record, work func(context.Context) (T, error)) (Outcome[T], *Error) {
	resolver, _ := r.resolver.(Resolver[T])
	if r.resolver != nil && resolver == nil {
		return nil, invalid("the resolver is nil or has another type than %T", resolver)
	}
	if work == nil {
		return nil, invalid("the work is nil")
	}
	if err := checkCodec[T](r.codec); err != nil {
		return nil, err
	}

	reply, err := r.begin(ctx, r.askOrTakeOver)
	if err == nil && reply.state == "conflict" && r.plainFingerprint != "" {
		r.fingerprint = r.plainFingerprint
		reply, err = r.begin(ctx, r.askOrTakeOver)
	}
	if err == nil && reply.state == "abandoned" && resolver != nil {
		reply, err = resolve(ctx, r, reply, resolver)
	}
	if err != nil {
		return nil, err
	}
	switch reply.state {
	case "acquired":
		value, err := perform(ctx, reply.grant, work)
		if err != nil {
			return nil, err
		}
		return storeValue(reply.grant, value)
	case "completed":
		return replay[T](ctx, r, reply.result)
	case "abandoned":
		return Abandoned[T]{reply.abandoned}, nil
	case "conflict":
		return Conflict[T]{}, nil
	}
	return Pending[T]{RetryAfter: r.hold}, nil
}

// perform runs the work under its hold.
func perform[T any](ctx context.Context, c *claim, work func(context.Context) (T, error)) (value T, failure *Error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	hold := startHold(c, cancel)
	ctx = &workContext{ctx, hold}
	if err := ctx.Err(); err != nil {
		hold.end()
		c.abort()
		return value, fail(ErrStore, err)
	}

	// The deferred function also runs after a panic or runtime.Goexit.
	err := errDidNotReturn
	defer func() {
		loss := hold.loss()
		hold.end()
		if err != nil {
			failure = c.endFailedWork(err, loss)
		}
	}()
	value, err = work(ctx)
	return value, nil
}

var errDidNotReturn = errors.New("the work did not return")

func storeValue[T any](c *claim, original T) (Outcome[T], *Error) {
	result, value, err := encode(c.record, original)
	if err != nil {
		return nil, failWithValue(ErrUnstorable, err, original)
	}
	switch stored, err := c.complete(result); {
	case isRejected(err):
		return nil, failWithValue(ErrUnstorable, err, value)
	case err != nil:
		return nil, failWithValue(ErrUnconfirmed, err, value)
	case !stored && c.wantsValue && c.isSuperseded():
		return nil, failWithValue(ErrSuperseded, nil, value)
	default:
		return Executed[T]{value, stored}, nil
	}
}

// encode also decodes the value, so that the first call returns the same value as a replay.
func encode[T any](r *record, value T) (result string, decoded T, err error) {
	plain, err := marshal(r.codec, value)
	if err != nil {
		return "", decoded, err
	}
	if result, err = r.encrypt(plain); err != nil {
		return "", decoded, err
	}
	if len(result) > resultBytesMax {
		return "", decoded, fmt.Errorf("the result has %d bytes, expected at most %d", len(result), resultBytesMax)
	}
	if _, isJSON := r.codec.(jsonCodec); isJSON && isExact(reflect.TypeFor[T]()) {
		return result, value, nil
	}
	decoded, err = unmarshal[T](r.codec, plain)
	return result, decoded, err
}

func replay[T any](ctx context.Context, r *record, result string) (Outcome[T], *Error) {
	plain, failure := r.decrypt(ctx, []byte(result))
	if failure != nil {
		return nil, failure
	}
	value, err := unmarshal[T](r.codec, plain)
	if err != nil {
		return nil, fail(ErrUndecodable, err)
	}
	return Replayed[T]{value}, nil
}
