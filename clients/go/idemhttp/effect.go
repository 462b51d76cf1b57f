package idemhttp

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"

	"idemd.example/idemd"
	"idemd.example/idemd/internal/bridge"
)

// Effect keeps a response from being stored. The client still gets that response.
type Effect uint32

const (
	// EffectNone says that the request certainly had no effect. The middleware frees the key, so a retry runs.
	EffectNone Effect = 1 << iota
	// EffectUnknown leaves the record pending, for example after a provider's timeout. It overrules EffectNone.
	// After the hold, [Config.Resolve] or an operator decides.
	EffectUnknown
)

type handlingKey struct{}

// handling is the value in the context of a handler or a resolver.
type handling struct {
	derive  bridge.Derive
	effects atomic.Uint32
}

// handlingOf returns nil for the context of a request that is not covered.
func handlingOf(ctx context.Context) *handling {
	if covered, ok := ctx.Value(bridge.ContextName).(context.Context); ok {
		ctx = covered
	}
	h, _ := ctx.Value(handlingKey{}).(*handling)
	return h
}

// Derive returns an idempotency key for a provider: a UUID that is the same for all retries of a request, in every language.
// Use another name for each call in a handler. The name has 1 to 64 characters of A-Za-z0-9_.:-.
// Another name is [idemd.ErrInvalid], and so is a context that belongs to no covered request.
func Derive(ctx context.Context, name string) (string, error) {
	h := handlingOf(ctx)
	if h == nil {
		return "", fmt.Errorf("idemhttp: %w: Derive needs the context of a covered request with a key", idemd.ErrInvalid)
	}
	return h.derive(name)
}

// SetEffect reports the effect of the covered request that ctx belongs to. For another context, it does nothing.
func SetEffect(ctx context.Context, effect Effect) {
	if h := handlingOf(ctx); h != nil {
		h.effects.Or(uint32(effect))
	}
}

// The work of a request returns these errors for a response that the client gets, although it is not stored.
var (
	errUnknownEffect = errors.New("the handler's effect is unknown")
	errReleased      = idemd.NoEffect(errors.New("the response releases the key"))
)

// checkEffect applies the table of results. It returns nil if the handler's response is to be stored.
func (x *exchange) checkEffect(effects Effect) error {
	status, isRendered := x.first.status, x.unrenderedError() == nil
	// After a success, an error can only describe a later part of the request.
	isSuccess := status != 0 && status < 400
	switch {
	case effects&EffectUnknown != 0:
		return errUnknownEffect
	case effects == EffectNone || isRendered && slices.Contains(x.config.ReleaseStatuses, status):
		return errReleased
	case x.handlerError != nil && !isSuccess && x.config.hasNoEffect(x.handlerError):
		return errReleased
	case x.handlerError != nil && (!isRendered || !isRejection(status)), status == 0:
		return errUnknownEffect
	}
	return nil
}

// isRejection reports whether an error with this status is the final answer to its request.
func isRejection(status int) bool {
	return status/100 == 4 && !slices.Contains([]int{401, 403, 408, 429}, status)
}

// hasNoEffect does not use [errors.Is], which is content with one of several joined errors.
func (c *Config) hasNoEffect(err error) bool {
	for _, listed := range c.NoEffectFor {
		if matcher, ok := err.(interface{ Is(error) bool }); ok && matcher.Is(listed) {
			return true
		}
		if reflect.ValueOf(listed).Comparable() && err != nil && err == listed {
			return true
		}
	}
	switch err := err.(type) {
	case *bridge.NoEffect:
		return true
	case *idemd.Error: // Its cause describes another record.
		return false
	case interface{ Unwrap() error }:
		return c.hasNoEffect(err.Unwrap())
	case interface{ Unwrap() []error }:
		return len(err.Unwrap()) > 0 && !slices.ContainsFunc(err.Unwrap(), func(err error) bool { return !c.hasNoEffect(err) })
	}
	return false
}
