package idemd

import (
	"context"

	"idemd.example/idemd/internal/bridge"
)

// Tracer starts a span, and can count the outcomes. The executor calls end once, also after a panic.
// [OperationName] returns the operation's name for ctx.
//
// Each call has a span "idem_execute_once". Its outcome is the name of an [Outcome], or a [Kind] if failed is true.
// A call that has stored the value of its own resolver has the outcome "resolved" instead of "replayed".
//
// A span "idem_resolve" ends at once, and reports a resolver's answer that is not the outcome of a call.
// Its outcome is "run_again" after the server has freed the key, or "resolved" for a value that [Sweep] has stored.
type Tracer func(ctx context.Context, span string) (_ context.Context, end func(outcome string, failed bool))

// OperationName returns the name from [WithName], or that of an HTTP route, for the context that a [Tracer] receives.
// It returns "" for an operation without a name.
func OperationName(ctx context.Context) string { return bridge.Name(ctx) }

func traced[T any](ctx context.Context, r *record, run func(context.Context) (Outcome[T], *Error)) (outcome Outcome[T], err *Error) {
	// The HTTP middleware has its own span for the whole request.
	if r.tracer == nil || r.isHTTP {
		return run(ctx)
	}
	ctx, end := r.tracer(bridge.WithName(ctx, r.name), "idem_execute_once")
	defer func() {
		switch {
		case err != nil:
			end(string(err.Kind), true)
		case outcome == nil: // a panic or runtime.Goexit
			end(string(ErrWork), true)
		case r.isResolved:
			end("resolved", false)
		default:
			end(outcome.String(), false)
		}
	}()
	return run(ctx)
}

func (r *record) traceResolution(ctx context.Context, outcome string) {
	if r.tracer != nil {
		_, end := r.tracer(bridge.WithName(ctx, r.name), "idem_resolve")
		end(outcome, false)
	}
}
