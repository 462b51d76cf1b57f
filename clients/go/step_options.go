package idemd

// StepOption configures a [Step]. [Repeatable] and [WithRepeatFor] are such options too.
type StepOption interface{ applyToStep(*stepSettings) }

type stepOption func(*stepSettings)

func (o stepOption) applyToStep(s *stepSettings) { o(s) }

type stepSettings struct {
	repetition
	fingerprint    string
	hasFingerprint bool
	resolver       any // a Resolver[T]
}

// WithStepFingerprint covers the step's input with 1 to 128 bytes, such as a [Digest].
// If an earlier attempt has used the step's name for another input, the step fails with [ErrConflict].
func WithStepFingerprint(fingerprint string) StepOption {
	return stepOption(func(s *stepSettings) { s.fingerprint, s.hasFingerprint = fingerprint, true })
}

// WithStepResolver decides about an abandoned step that [Repeatable] does not run again. It overrides [ResolveSteps].
// A step with another T fails with [ErrInvalid].
func WithStepResolver[T any](resolver Resolver[T]) StepOption {
	return stepOption(func(s *stepSettings) { s.resolver = resolver })
}

func newStepSettings(options []StepOption) (stepSettings, *Error) {
	var s stepSettings
	for _, option := range options {
		option.applyToStep(&s)
	}
	if s.hasFingerprint && (s.fingerprint == "" || len(s.fingerprint) > tokenBytesMax) {
		return s, invalid("WithStepFingerprint has %d bytes, expected 1 to 128; pass a Digest", len(s.fingerprint))
	}
	return s, s.check()
}
