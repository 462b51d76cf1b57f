package idemd

import (
	"context"
	"fmt"
	"time"
)

// resolutionsMax bounds the rounds of one call. It needs two if the record that it aborts is older than the server's horizon.
const resolutionsMax = 2

// resolve asks the resolver about an abandoned record, and again about a forgotten record that replaces it.
func resolve[T any](ctx context.Context, r *record, reply beginReply, resolver Resolver[T]) (_ beginReply, err *Error) {
	for range resolutionsMax {
		owner := reply.abandoned.Owner
		var isCurrent bool
		if isCurrent, err = r.inspectAbandoned(ctx, &reply.abandoned); err != nil {
			break
		}
		if !isCurrent {
			// Another caller has resolved the attempt since BEGIN.
			if reply, err = r.begin(ctx, r.ask); err != nil || reply.state != "abandoned" {
				break
			}
			continue
		}
		reply, err = resolveOnce(ctx, r, reply, resolver)
		if err != nil || !reply.abandoned.Forgotten || reply.abandoned.Owner == owner {
			break
		}
	}
	return reply, err
}

// inspectAbandoned sets the attempt's creation time and its label, and reports whether the attempt still has the record.
func (r *record) inspectAbandoned(ctx context.Context, attempt *Attempt) (bool, *Error) {
	var found inspection
	reply, err := r.read(ctx, r.inspectCommand())
	if err == nil {
		found, err = parseInspection(reply)
	}
	if err != nil {
		return false, fail(ErrStore, fmt.Errorf("INSPECT failed: %w", err))
	}
	if found.state != "pending" || found.owner != attempt.Owner {
		return false, nil
	}
	attempt.CreatedAt, attempt.Name, attempt.Note, attempt.TraceID = found.createdAt, found.name, found.note, found.traceID
	return true, nil
}

func resolveOnce[T any](ctx context.Context, r *record, reply beginReply, resolver Resolver[T]) (beginReply, *Error) {
	value, resolution, err := askResolver(ctx, r, reply.abandoned, resolver)
	if err != nil {
		return reply, err
	}
	switch resolution {
	case RunAgain:
		old := r.claimFor(reply.abandoned)
		old.onAborted = func() { r.traceResolution(ctx, "run_again") }
		old.abort()
	case Completed:
		switch result, _, err := storeResolution(r, reply.abandoned, value); {
		case err != nil && err.Kind == ErrUnconfirmed: // That kind would say that this call has run the work.
			return reply, fail(ErrStore, err.cause)
		case err != nil:
			return reply, err
		case r.isResolved:
			return beginReply{state: "completed", result: result}, nil
		}
	default:
		return reply, nil
	}
	return r.begin(ctx, r.ask)
}

func askResolver[T any](ctx context.Context, r *record, attempt Attempt, resolver Resolver[T]) (T, Resolution, *Error) {
	if r.isHTTP { // A client's disconnect does not end the context of a request.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.confirmFor)
		defer cancel()
	}
	value, resolution, err := resolver(ctx, attempt)
	if err != nil {
		return value, Unknown, attempt.unresolved(fmt.Errorf("the resolver failed: %w", err))
	}
	return value, resolution, nil
}

// storeResolution completes the attempt with a resolver's value. It sets isResolved, unless the attempt has lost the record.
func storeResolution[T any](r *record, attempt Attempt, value T) (result string, decoded T, _ *Error) {
	result, decoded, err := encode(r, value)
	if err == nil {
		r.isResolved, err = r.claimFor(attempt).complete(result)
		if err != nil && !isRejected(err) {
			return "", decoded, failWithValue(ErrUnconfirmed, err, decoded)
		}
	}
	if err != nil {
		return "", decoded, failWithValue(ErrUnstorable, fmt.Errorf("the value is the resolver's: %w", err), value)
	}
	if r.isResolved && r.onResolved != nil {
		r.onResolved()
	}
	return result, decoded, nil
}

func (r *record) claimFor(attempt Attempt) *claim {
	c := r.newClaim(attempt.Owner)
	c.deadline = time.Now().Add(r.retention)
	return c
}
