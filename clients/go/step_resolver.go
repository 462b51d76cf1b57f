package idemd

import (
	"context"
	"fmt"
	"reflect"
)

// ResolveSteps sets the resolver for each step of the running operation that has no [WithStepResolver].
// Call it in the work of [RunOperation], before the first step. Another context or a nil resolver is [ErrInvalid].
//
// After a loss of records, the server cannot know which steps ran, so the resolver can get a step that never began.
// [Attempt.Step] names the step. With [Completed], the value must have the type T of that step.
func ResolveSteps(ctx context.Context, resolver Resolver[any]) error {
	s := scopeOf(ctx)
	if s == nil || !s.root.resumable {
		return invalid("ResolveSteps needs the context that RunOperation or ExecuteOperation has passed to the work, and WithResumable")
	}
	if resolver == nil {
		return invalid("the resolver is nil")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stepResolver = resolver
	return nil
}

// resolverOfStep returns the step's own resolver, or else one that asks the resolver of the operation.
func resolverOfStep[T any](s *scope, step stepSettings) (Resolver[T], *Error) {
	own, err := typedResolver[T](step.resolver)
	if err != nil || own != nil {
		return own, err
	}
	return func(ctx context.Context, abandoned Attempt) (T, Resolution, error) {
		return askOperation[T](ctx, s, abandoned)
	}, nil
}

func askOperation[T any](ctx context.Context, s *scope, abandoned Attempt) (zero T, _ Resolution, _ error) {
	s.mu.Lock()
	resolver := s.stepResolver
	s.mu.Unlock()
	if resolver == nil {
		return zero, Unknown, nil
	}
	untyped, resolution, err := resolver(ctx, abandoned)
	if err != nil || resolution != Completed {
		return zero, resolution, err
	}
	// A stored value is final, so a value of another type would fail every later attempt.
	value, hasType := untyped.(T)
	isNilInterface := untyped == nil && reflect.TypeFor[T]().Kind() == reflect.Interface
	if !hasType && !isNilInterface {
		return zero, Unknown, fmt.Errorf("its value has the type %T, but the step returns %v", untyped, reflect.TypeFor[T]())
	}
	return value, Completed, nil
}
