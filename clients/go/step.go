package idemd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

const nameBytesMax = 64

var (
	namePattern  = regexp.MustCompile(`^[\w.:-]{1,64}$`)
	errName      = errors.New("a name must have 1 to 64 characters of A-Za-z0-9_.:-")
	errSeparator = errors.New("the prefix and the key of an operation must not contain #, which starts the name of a step")
)

// Operation describes the running attempt of [RunOperation].
type Operation struct {
	// Key is the key of the call, without the prefix.
	Key string
	// Fence is the fencing token. It is higher than the token of each attempt whose hold has ended.
	// Send it with each write, so that the resource can reject an old worker.
	Fence int64

	prefix string
}

// Derive returns an idempotency key for a provider: a UUID that is the same in every attempt and every language.
// The name has 1 to 64 characters of A-Za-z0-9_.:-; another name is [ErrInvalid].
func (o Operation) Derive(name string) (string, error) { return derive(o.prefix+o.Key, name) }

func derive(fullKey, name string) (string, error) {
	if !namePattern.MatchString(name) {
		return "", fail(ErrInvalid, errName)
	}
	b := sha256.Sum256([]byte("derive\x00" + name + "\x00" + fullKey))
	b[6], b[8] = b[6]&0x0f|0x80, b[8]&0x3f|0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:16]), nil
}

// StepOption configures a [Step].
type StepOption func(*stepSettings)

type stepSettings struct {
	repeatable bool
	resolver   any
}

// Repeatable lets a later attempt run a failed or abandoned step again.
// The provider must deduplicate, or the effect must be harmless twice, even at the same time.
func Repeatable() StepOption { return func(s *stepSettings) { s.repeatable = true } }

// WithStepResolver decides about an abandoned step. It excludes [Repeatable]. A step with another T fails with [ErrInvalid].
func WithStepResolver[T any](resolver Resolver[T]) StepOption {
	return func(s *stepSettings) { s.resolver = resolver }
}

// Step returns the value of work, which runs in this attempt or ran in an earlier attempt of the same call.
//
// ctx must derive from the context of a call's work. The prefix and the key of that call must not contain '#'.
// The name has 1 to 64 characters of A-Za-z0-9_.:-, and an attempt may use it once. A renamed step runs again.
// Steps may run concurrently, but the call's work must wait for them.
//
// The call's work can handle [ErrWork] and [ErrNoEffect]. Any other error ends the attempt:
// no further step begins, and the call fails with that error even if its work returns a value.
func Step[T any](ctx context.Context, name string, work func(context.Context) (T, error), options ...StepOption) (value T, _ error) {
	s := scopeOf(ctx)
	if s == nil {
		return value, invalid("Step needs the context that Run or RunOperation has passed to the work")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if err := s.enterStep(name, cancel); err != nil {
		return value, err
	}
	defer s.leaveStep(name)

	outcome, err := traced(ctx, s.root.tracer, "idem_step", func(ctx context.Context) (Outcome[T], *Error) {
		return executeStep(ctx, s, name, work, options)
	})
	if err == nil {
		value, err = outcome.result()
	}
	if err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		return value, s.failLocked(name, err)
	}
	return value, nil
}

func executeStep[T any](ctx context.Context, s *scope, name string, work func(context.Context) (T, error), options []StepOption) (Outcome[T], *Error) {
	var step stepSettings
	for _, option := range options {
		option(&step)
	}
	if step.repeatable {
		if step.resolver != nil {
			return nil, invalid("Repeatable excludes WithStepResolver")
		}
		step.resolver = Resolver[T](runAgain[T])
	}
	r := *s.root.record
	r.parent, r.step, r.key = s, name, r.key+"#"+name
	r.resolver, r.abortOnError, r.wait = step.resolver, step.repeatable, r.hold
	r.resumable, r.wantsFence = false, false
	r.fingerprint = sha256Hex("step\x00" + r.fingerprint)
	if r.otherFingerprint != "" {
		r.otherFingerprint = sha256Hex("step\x00" + r.otherFingerprint)
	}

	outcome, err := execute(ctx, &r, work)
	if executed, ok := outcome.(Executed[T]); ok && !executed.Stored {
		return nil, fail(ErrHoldLost, errRecordGone)
	}
	if err != nil && err.Kind == ErrStore && s.loss() != nil {
		return nil, fail(ErrHoldLost, s.loss())
	}
	return outcome, err
}

func (s *scope) enterStep(name string, cancel context.CancelCauseFunc) *Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, isUsed := s.names[name]
	switch {
	case s.failure != nil:
		return s.failure
	case s.returned:
		return &Error{Kind: ErrInvalid, Step: name, cause: errors.New("the call's work has ended; wait for each step in that work")}
	case !namePattern.MatchString(name):
		return s.failLocked(name, fail(ErrInvalid, errName))
	case strings.Contains(s.root.key, "#"):
		return s.failLocked(name, fail(ErrInvalid, errSeparator))
	case isUsed:
		return s.failLocked(name, invalid("this attempt has already used the name; give each effect its own name"))
	}
	if s.names == nil {
		s.names = map[string]context.CancelCauseFunc{}
	}
	s.names[name] = cancel
	s.steps.Add(1)
	return nil
}

func (s *scope) leaveStep(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.names[name] = nil
	s.steps.Done()
}

// failLocked records the error of a step. It drops the value, which the caller would take for the value of the call.
func (s *scope) failLocked(name string, err *Error) *Error {
	err.Step, err.value = name, nil
	if err.Kind != ErrWork && err.Kind != ErrNoEffect {
		s.failure = cmp.Or(s.failure, err)
	}
	if err.Kind == ErrHoldLost {
		s.loseLocked(err.cause)
	}
	return err
}

// ended returns the reason why no step may begin, or nil.
func (s *scope) ended() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure != nil {
		return s.failure
	}
	return s.lossLocked()
}

// finish waits for the running steps after the call's work. It returns the error that has ended the attempt, or nil.
func (s *scope) finish(workError error) *Error {
	s.mu.Lock()
	s.returned = true
	for name, cancel := range s.names {
		if cancel != nil && workError == nil {
			s.failLocked(name, invalid("the call's work has returned before this step; wait for each step"))
		}
	}
	s.mu.Unlock()
	s.steps.Wait()
	if s.failure == nil || workError == nil || errors.Is(workError, s.failure) {
		return s.failure
	}
	// In an errgroup, the work's error is the reason why the step was cancelled.
	return &Error{Kind: s.failure.Kind, Step: s.failure.Step, cause: errors.Join(s.failure.cause, workError)}
}
