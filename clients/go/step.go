package idemd

import (
	"cmp"
	"context"
	"errors"
)

const nameBytesMax = 64

// Step returns the value of work, which runs in this attempt or ran in an earlier attempt of the same operation.
//
// ctx must derive from the context of the work of [RunOperation] or [ExecuteOperation], which needs [WithResumable].
// The name has 1 to 64 characters of A-Za-z0-9_.:-, and an attempt may use it once. A renamed step runs again,
// so a loop must name its steps by the item's id, not by a counter.
// Steps may run concurrently, but the operation's work must wait for them.
//
// Any error or panic ends the attempt, because a retry could take another branch and repeat an effect.
// No further step begins, and the call fails with the first such error even if its work returns a value.
// If a fallback should follow a failure, return that failure as the step's value.
func Step[T any](ctx context.Context, name string, work func(context.Context) (T, error), options ...StepOption) (value T, _ error) {
	s := scopeOf(ctx)
	if s == nil {
		return value, invalid("Step needs the context that RunOperation or ExecuteOperation has passed to the work")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if err := s.enterStep(name, cancel); err != nil {
		return value, err
	}
	// This failure remains after a panic or runtime.Goexit, so work that recovers cannot continue.
	failure := fail(ErrWork, errDidNotReturn)
	defer func() { s.leaveStep(name, failure) }()

	outcome, err := traced(ctx, s.root.tracer, "idem_step", func(ctx context.Context) (Outcome[T], *Error) {
		return executeStep(ctx, s, name, work, options)
	})
	if err == nil {
		value, err = outcome.result()
	}
	if failure = err; err != nil {
		return value, err
	}
	return value, nil
}

func executeStep[T any](ctx context.Context, s *scope, name string, work func(context.Context) (T, error), options []StepOption) (Outcome[T], *Error) {
	step, err := newStepSettings(options)
	if err != nil {
		return nil, err
	}
	r := s.newStepRecord(name, step.fingerprint)
	r.repetition = step.repetition
	if r.resolver, err = resolverOfStep[T](s, step); err != nil {
		return nil, err
	}

	outcome, err := execute(ctx, r, work)
	if executed, ok := outcome.(Executed[T]); ok && !executed.Stored {
		return nil, fail(ErrHoldLost, errRecordGone)
	}
	if err != nil && err.Kind == ErrStore && s.loss() != nil {
		return nil, fail(ErrHoldLost, s.loss())
	}
	return outcome, err
}

// newStepRecord takes the fingerprint of the step's input, which is empty if the step has none.
func (s *scope) newStepRecord(name, input string) *record {
	r := *s.root.record
	r.parent, r.step, r.key = s, name, r.key+"#"+name
	r.retention, r.wait, r.age = max(r.resumeFor, r.retention), r.hold, s.root.grantedAge
	r.wantsFence = false

	storedOperation := r.storedForm(r.callFingerprint)
	stored, plain := stepFingerprint(storedOperation, r.storedForm(input)), stepFingerprint(r.callFingerprint, input)
	// An operation from before a migration to a key ring has kept its plain fingerprint, so its steps try that form first.
	if r.fingerprint == storedOperation {
		r.setFingerprints(stored, plain)
	} else {
		r.setFingerprints(plain, stored)
	}
	return &r
}

func stepFingerprint(operation, input string) string {
	if input == "" {
		return sha256Hex("step\x00" + operation)
	}
	return sha256Hex("step\x00" + operation + "\x00" + input)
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
	case !s.root.resumable: // A resolver of the whole operation could skip its remaining steps.
		return s.failLocked(name, invalid("a step needs a resumable operation; call RunOperation with WithResumable"))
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

func (s *scope) leaveStep(name string, failure *Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if failure != nil {
		s.failLocked(name, failure)
	}
	s.names[name] = nil
	s.steps.Done()
}

// failLocked ends the attempt with the error of a step. It drops the value, which the caller would take for the value of the call.
func (s *scope) failLocked(name string, err *Error) *Error {
	err.Step, err.value = name, nil
	s.failure = cmp.Or(s.failure, err)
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
	joined := *s.failure
	joined.cause = errors.Join(joined.cause, workError)
	return &joined
}
