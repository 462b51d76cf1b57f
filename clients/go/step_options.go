package idemd

import (
	"math"
	"time"
)

// Forever lets [WithRepeatFor] repeat a step at any age. Use it only for an effect that is harmless twice.
const Forever time.Duration = math.MaxInt64

// Many providers keep their idempotency keys for 24 hours.
const repeatForDefault = 23 * time.Hour

// StepOption configures a [Step].
type StepOption func(*stepSettings)

type stepSettings struct {
	repeatable                   bool
	repeatFor                    time.Duration
	fingerprint                  string
	hasRepeatFor, hasFingerprint bool
	resolver                     any // a Resolver[T]
}

// Repeatable lets a later attempt run an abandoned step again, while the operation is younger than [WithRepeatFor].
// The provider must deduplicate, or the effect must be harmless twice, even at the same time.
func Repeatable() StepOption { return func(s *stepSettings) { s.repeatable = true } }

// WithRepeatFor sets the operation's age at which a [Repeatable] step needs a resolver, because its provider no longer deduplicates.
// The range is whole milliseconds from 1 ms, or [Forever]. The default is 23 hours.
func WithRepeatFor(d time.Duration) StepOption {
	return func(s *stepSettings) { s.repeatFor, s.hasRepeatFor = d, true }
}

// WithStepFingerprint covers the step's input with 1 to 128 bytes, such as a [Digest].
// If an earlier attempt has used the step's name for another input, the step fails with [ErrConflict].
func WithStepFingerprint(fingerprint string) StepOption {
	return func(s *stepSettings) { s.fingerprint, s.hasFingerprint = fingerprint, true }
}

// WithStepResolver decides about an abandoned step that [Repeatable] does not run again. It overrides [ResolveSteps].
// A step with another T fails with [ErrInvalid].
func WithStepResolver[T any](resolver Resolver[T]) StepOption {
	return func(s *stepSettings) { s.resolver = resolver }
}

func newStepSettings(options []StepOption) (stepSettings, *Error) {
	s := stepSettings{repeatFor: repeatForDefault}
	for _, option := range options {
		option(&s)
	}
	switch {
	case s.hasRepeatFor && !s.repeatable:
		return s, invalid("WithRepeatFor needs Repeatable")
	case s.repeatFor != Forever && (s.repeatFor < time.Millisecond || s.repeatFor%time.Millisecond != 0):
		return s, invalid("WithRepeatFor is %v, expected whole milliseconds from 1ms, or Forever", s.repeatFor)
	case s.hasFingerprint && (s.fingerprint == "" || len(s.fingerprint) > tokenBytesMax):
		return s, invalid("WithStepFingerprint has %d bytes, expected 1 to 128; pass a Digest", len(s.fingerprint))
	}
	return s, nil
}
