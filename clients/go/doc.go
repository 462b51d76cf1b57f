// Package idemd runs work once per key, with an idemd server.
//
// Open a [Store], create an [Executor] with [New], and pass the work to [Run].
// The first call with a key runs the work and stores its value. Later calls return that value.
//
// The hold is how long the server turns duplicates away; a call renews it while the work runs.
// The retention is how long the server keeps the result.
// The fingerprint covers every field that affects the work; [Digest] computes one.
//
// # Contexts
//
// The work runs on the caller's goroutine. Its context ends with the caller's context, or with the cause [ErrHoldLost].
// A value that the work returns is stored in both cases.
// A call that is cancelled before its work starts frees the key.
//
// # Failures
//
// Failed work may have taken effect, so its record stays pending. A panic propagates, and has the same result.
// After the hold, the record is abandoned, and a [Resolver] or an operator decides about it. It does not expire before that.
// A retry asks its resolver, and [Sweep] asks one about the operations that no caller retries.
// If each effect of the work is harmless twice, [Repeatable] lets a retry run it again instead.
// An error that proves that the work had no effect frees the key, if [WithNoEffectFor] lists it or [NoEffect] marks it.
//
// The server forgets a result after the retention, or when it loses data, as in a restore.
// With [WithCreatedAt], a retry is then abandoned too. Without it, the retry runs the work again.
//
// Calls and constructors fail with an [*Error], and [IsRetryable] says whether a retry can succeed.
// Stores and executors are safe for concurrent use.
package idemd
