package idemd

import (
	"cmp"
	"context"
	"math"
	"time"
)

// Forever lets [WithRepeatFor] repeat at any age. Use it only for an effect that is harmless twice.
const Forever time.Duration = math.MaxInt64

// Many providers keep their idempotency keys for 24 hours.
const repeatForDefault = 23 * time.Hour

// RepeatOption configures an executor, a call or a step.
type RepeatOption interface {
	CallOption
	StepOption
}

type repeatOption func(*repetition)

func (o repeatOption) apply(s *settings)           { o(&s.repetition) }
func (o repeatOption) applyToStep(s *stepSettings) { o(&s.repetition) }
func (repeatOption) isForCalls()                   {}

type repetition struct {
	repeatable, hasRepeatFor bool
	repeatFor                time.Duration
}

// Repeatable lets a retry run an abandoned call or step again, while the operation is younger than [WithRepeatFor].
// Each effect must be harmless twice, even at the same time, as with a provider that deduplicates by [Operation.Derive].
//
// A call repeats only an attempt that was repeatable too, because older code may have charged without the provider's key.
// That earlier attempt may have taken effect, so [NoEffect] does not free the key in a repeat.
// For a call, the option needs [WithKeepUnresolved], and excludes [WithAbortOnError] and [WithResumable].
func Repeatable() RepeatOption {
	return repeatOption(func(r *repetition) { r.repeatable = true })
}

// WithRepeatFor sets the operation's age at which [Repeatable] work needs a resolver, because its provider no longer deduplicates.
// The range is whole milliseconds from 1 ms, or [Forever]. The default is 23 hours.
func WithRepeatFor(d time.Duration) RepeatOption {
	return repeatOption(func(r *repetition) { r.repeatFor, r.hasRepeatFor = d, true })
}

func (r repetition) check() *Error {
	switch {
	case !r.hasRepeatFor:
	case !r.repeatable:
		return invalid("WithRepeatFor needs Repeatable")
	case r.repeatFor != Forever && (r.repeatFor < time.Millisecond || r.repeatFor%time.Millisecond != 0):
		return invalid("WithRepeatFor is %v, expected whole milliseconds from 1ms, or Forever", r.repeatFor)
	}
	return nil
}

// askOrTakeOver follows "abandoned" with one BEGIN with REPEAT, if the abandoned attempt is safe to repeat.
func (r *record) askOrTakeOver(ctx context.Context) (beginReply, error) {
	reply, err := r.ask(ctx)
	if err != nil || reply.state != "abandoned" || !r.repeatable {
		return reply, err
	}
	if r.parent == nil && !isRepeatableOwner(reply.abandoned.Owner) {
		return reply, nil
	}
	takeover := *r
	takeover.isTakeover, takeover.repeatFor = true, cmp.Or(r.repeatFor, repeatForDefault)
	return takeover.beginWithNewToken(ctx, time.Now().Add(r.retryFor))
}
