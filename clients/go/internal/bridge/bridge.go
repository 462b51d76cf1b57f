// Package bridge has what the packages of this library share with each other, but not with their users.
//
// The modules idemgin and idemecho can be built with a later version of this package, so keep the names that they use.
package bridge

import (
	"context"
	"time"
)

// CreatedAtMin is the earliest creation time. An earlier one is usually a number of seconds that was taken for milliseconds.
var CreatedAtMin = time.Date(2001, time.January, 1, 0, 0, 0, 0, time.UTC)

// Derive is the function Derive of one operation.
type Derive = func(name string) (string, error)

// The package idemd sets these variables, because this package cannot import its types.
var (
	// ForHTTP is the idemd.Option of an executor whose calls are HTTP requests.
	ForHTTP any
	// Sliding is the idemd.Option that lets a kept record expire after its retries have ended.
	Sliding any
	// OnResolved returns the idemd.CallOption that calls report when the call has stored the value of its own resolver.
	OnResolved func(report func()) any
	// DeriveOf returns the function Derive of the call whose work has received ctx.
	DeriveOf func(ctx context.Context) Derive
	// IsTakeover reports whether that call repeats an abandoned attempt.
	IsTakeover func(ctx context.Context) bool
	// HasNoEffect reports whether err frees a key, because idemd.NoEffect marks it or the list has it.
	HasNoEffect func(err error, listed []error) bool
	// HTTPRecords returns the keys of the HTTP requests in an *idemd.MemoryStore, and whether each request is repeatable.
	HTTPRecords func(store any) map[string]bool
	// RemoveRecord deletes a record from an *idemd.MemoryStore.
	RemoveRecord func(store any, key string)
)

// ContextName is the key under which a gin.Context has the context of its covered request.
// By default, a gin.Context finds only values whose key is a string.
const ContextName = "idemhttp.context"

// NoEffect is the result of idemd.NoEffect.
type NoEffect struct{ Cause error }

func (n *NoEffect) Error() string { return n.Cause.Error() }
func (n *NoEffect) Unwrap() error { return n.Cause }

// Unmark returns the error that the application has passed to idemd.NoEffect, or else err.
// Error handlers often use type assertions, which the mark would defeat.
func Unmark(err error) error {
	if marked, ok := err.(*NoEffect); ok {
		return Unmark(marked.Cause)
	}
	return err
}
