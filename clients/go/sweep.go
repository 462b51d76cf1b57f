package idemd

import (
	"cmp"
	"context"
	"iter"
	"strings"
	"time"
)

// SweepOutcome says what [Sweep] has done about one operation. Its string value is the same in all idemd libraries.
type SweepOutcome string

// Only the first of these outcomes has changed the record.
const (
	SweepCompleted SweepOutcome = "completed" // The resolver's value is stored as the result.
	SweepRunAgain  SweepOutcome = "run_again" // Enqueue the job again. Its call asks its own resolver, or repeats the work.
	SweepUnknown   SweepOutcome = "unknown"   // The resolver has returned [Unknown].
	SweepFailed    SweepOutcome = "failed"    // The resolver has failed, or this executor cannot store a result for the operation.
)

// Report describes one operation that [Sweep] has found.
type Report[T any] struct {
	Key     string       // Key is the key of the call, without the prefix.
	Note    string       // Note is [Attempt.Note].
	Outcome SweepOutcome // Outcome says what the sweep has done.
	Value   T            // Value is the stored value for [SweepCompleted].
	Err     error        // Err is the [*Error] for [SweepFailed], which the executor also logs.
}

// Sweep asks resolver about each abandoned operation that has the executor's prefix and this name, and yields a report for each.
// Use it for operations that no caller retries. The name is that of [WithName], and "" selects the operations without one.
//
// A sweep only stores what the resolver has found. It never frees a key or runs work, so it is safe beside workers and other sweeps.
// After [RunAgain] it yields [SweepRunAgain], and the application must enqueue that job. It yields that outcome without asking
// for a forgotten operation, and for [Repeatable] work that is younger than [WithRepeatFor].
// It skips an operation that another caller resolves in the meantime. After a restart or a failover, it can report an operation twice.
//
// The sequence is lazy, and holds one page of records at a time. An error is its last element, and has an empty report:
// [ErrInvalid] for a wrong argument, [ErrStore] after an outage longer than [WithRetryFor] or the end of ctx, or [ErrUnconfirmed].
// Any other problem belongs to one operation, whose report has [SweepFailed].
//
// T must be the type of the work's value. Pass [WithCodec] and [WithRepeatFor] if the calls have them.
func Sweep[T any](ctx context.Context, e *Executor, name string, resolver Resolver[T], options ...SharedOption) iter.Seq2[Report[T], error] {
	template := record{settings: e.defaults, confirmer: e.confirmer, prefix: e.prefix}
	for _, option := range options {
		option.apply(&template.settings)
	}
	template.name = name
	// The owner of each record says whether it is repeatable, so WithRepeatFor needs no Repeatable here.
	template.hasRepeatFor = false
	misuse := cmp.Or(template.checkLabel(), template.check(), checkCodec[T](template.codec))
	if resolver == nil {
		misuse = invalid("the resolver is nil")
	}

	return func(yield func(Report[T], error) bool) {
		if misuse != nil {
			yield(Report[T]{}, misuse)
			return
		}
		for found, err := range template.scanAbandoned(ctx) {
			if err != nil {
				yield(Report[T]{}, fail(ErrStore, err))
				return
			}
			r := template
			r.key, r.callKey, r.fingerprint = found.key, strings.TrimPrefix(found.key, r.prefix), found.fingerprint
			outcome, value, failure := sweepRecord(ctx, &r, found, resolver)
			report := Report[T]{Key: r.callKey, Note: found.note, Outcome: outcome, Value: value}
			if failure != nil {
				if r.addKey(failure); endsSweep(failure) {
					yield(Report[T]{}, failure)
					return
				}
				report.Outcome, report.Err = SweepFailed, failure
				r.confirmer.log().Warn("idemd: the sweep could not resolve an operation, which stays abandoned", "key", r.key, "error", failure)
			}
			if report.Outcome != sweepSkipped && !yield(report, nil) {
				return
			}
		}
	}
}

// sweepSkipped is the outcome of an operation that needs no report.
const sweepSkipped SweepOutcome = ""

// endsSweep is false for a command that the server has rejected because of its key.
func endsSweep(failure *Error) bool {
	return failure.Kind == ErrUnconfirmed || failure.Kind == ErrStore && !isRejected(failure.cause)
}

// sweepRecord counts as a running call, so that [Executor.Close] waits for it. The caller's loop does not count, and may call Close.
func sweepRecord[T any](ctx context.Context, r *record, found inspection, resolver Resolver[T]) (_ SweepOutcome, zero T, _ *Error) {
	if err := ctx.Err(); err != nil {
		return "", zero, fail(ErrStore, err)
	}
	if !r.confirmer.enter(claimOf(ctx) != nil) {
		return "", zero, fail(ErrStore, errClosed)
	}
	defer r.confirmer.leave()

	// No resolver may overrule an unconfirmed command of this executor.
	if r.confirmer.hasJob(r.key) {
		return sweepSkipped, zero, nil
	}
	if err := r.checkResultForm(found.owner); err != nil {
		return "", zero, err
	}
	if isForgottenOwner(found.owner) || found.mayRepeat(r.repeatFor) {
		return SweepRunAgain, zero, nil
	}
	attempt := Attempt{Key: r.callKey, Owner: found.owner, Since: found.holdUntil, prefix: r.prefix}
	if isCurrent, err := r.inspectAbandoned(ctx, &attempt); err != nil || !isCurrent {
		return sweepSkipped, zero, err
	}
	if err := r.fetchKey(ctx); err != nil {
		return "", zero, err
	}

	value, resolution, err := askResolver(ctx, r, attempt, resolver)
	switch {
	case err != nil:
		return "", zero, err
	case resolution == RunAgain:
		return SweepRunAgain, zero, nil
	case resolution != Completed:
		return SweepUnknown, zero, nil
	}
	_, value, err = storeResolution(r, attempt, value)
	if err != nil || !r.isResolved {
		return sweepSkipped, zero, err
	}
	r.traceResolution(ctx, "resolved")
	return SweepCompleted, value, nil
}

// checkResultForm fails if the callers of the owner's operation could not read a result of this executor, or if that result would leak.
func (r *record) checkResultForm(owner string) *Error {
	switch mark := markOf(owner, "encryption"); {
	case isHTTPOwner(owner):
		return invalid("the operation is an HTTP request, whose result must be a response; use the route's resolver or idemctl resolve")
	case mark != "" && r.ring == nil:
		return invalid("the operation's result must be encrypted; use WithKeyRing")
	case mark == "" && r.ring != nil && !r.allowPlaintext:
		return invalid("the operation has no key ring; sweep with the settings of its calls, or use WithAllowPlaintext")
	case mark != "" && mark != r.encryptionMark():
		return invalid("the operation belongs to another key ring; its owner has the mark %s", mark)
	}
	return nil
}

// mayRepeat reports whether a call would repeat the operation without a resolver.
func (found inspection) mayRepeat(repeatFor time.Duration) bool {
	return isRepeatableOwner(found.owner) && !found.createdAt.IsZero() && found.readAt.Sub(found.createdAt) < repeatFor
}
