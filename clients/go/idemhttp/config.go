package idemhttp

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"idemd.example/idemd"
	"idemd.example/idemd/internal/bridge"
)

const (
	fieldBytesMax = 8192
	bodyBytesMax  = 1 << 20
)

// Config has the optional settings of a [Middleware]. The zero value of each field selects its default.
// Each duration must be a whole number of milliseconds.
type Config struct {
	// Retention is how long a response is replayed: 1 ms up to MaxRetention. The default is 24 hours.
	Retention time.Duration
	// MaxRetention is at most 90 days, and at most the server's idem-max-ttl-ms. The default is 7 days.
	MaxRetention time.Duration
	// Hold is how long duplicates are turned away. It is not renewed, so make it twice the time for which a request can have an effect:
	// 1 ms up to Retention. The default is 120 s, or Retention if that is shorter.
	// The handler's context then ends, and the request is abandoned. A later response is still stored, unless a retry has taken over.
	Hold time.Duration
	// Wait is how long a duplicate waits for the first response before it gets 409: up to 90 days. The default is 0.
	Wait time.Duration
	// RetryFor is how long a request waits for an unavailable server before it gets 503, as in [idemd.WithRetryFor]. The default is 15 s.
	RetryFor *time.Duration

	// Repeatable promises that each effect of the handler is harmless twice: it commits an unpaid row under the id from [Derive],
	// charges with that id, and marks the row paid. A 408, 429 or 5xx is then not stored, and a retry after the Hold runs the handler again.
	// In that takeover, nothing frees the key, and only a 2xx or a 402 is stored. The earlier attempt may have charged,
	// so the client gets 409 instead of a 4xx that is not stored, except for 401, 408 and 429.
	//
	// docs/guides/ask-or-repeat.md shows how to write such a handler, and the package idemtest checks the promise.
	// For routes without this promise, create another middleware with the same store.
	Repeatable bool
	// RepeatFor is [idemd.WithRepeatFor], and needs Repeatable. The default is 23 hours.
	RepeatFor time.Duration

	// KeepUnresolved keeps each request without a response until Resolve or an operator decides.
	// By default, such a request expires when no retry has arrived for seven days, or for Retention if that is longer.
	// A later retry runs the handler again; see "Failed requests" in docs/guides/http.md.
	KeepUnresolved bool
	// ExpireUnresolved lets such a request expire after Retention, even while its client retries.
	// The option is idemd.WithKeepUnresolved(false), and excludes KeepUnresolved, Repeatable and CreatedAt.
	ExpireUnresolved bool
	// Note returns the text for [idemd.WithNote], such as the number of an order. It may read the body.
	// The record's name is the namespace, the method and the route's pattern, and has at most 128 bytes.
	// If the name and the note have more than 256 bytes, the request gets 500, and the handler does not run.
	Note func(r *http.Request) string
	// CreatedAt returns the time for [idemd.WithCreatedAt], which must be equal for all retries of a request.
	// It gets the key without quotes, and may read the body. The zero time, or a time that is out of range, causes a 400.
	CreatedAt func(r *http.Request, key string) time.Time

	// MaxRequestBytes and MaxResponseBytes limit the bodies: 1 byte to 1 MiB. The default is 64 KiB.
	MaxRequestBytes, MaxResponseBytes int
	// MaxInFlight limits the requests in flight, which outlive their clients. Further ones get 503. The default is 1024.
	MaxInFlight int

	// KeyPrefix begins each storage key, so that each service can have its own ACL pattern. The default is "idem:http:v1:".
	// It has 1 to 128 printable ASCII characters without a space, "{" or "}". After a change, every retry runs again.
	KeyPrefix string
	// KeyHeader names the request's key. The default is "Idempotency-Key".
	KeyHeader string
	// KeyOptional passes a request without that header to the handler, unprotected. [Derive] then returns random ids.
	KeyOptional bool
	// ForwardKey keeps Idempotency-Key and X-Idempotency-Key in the request of the handler and of Resolve. By default, they are removed.
	// [http.Transport] can resend a request with such a header, so pass it only to a service that deduplicates.
	ForwardKey bool
	// ReplayMarker names the header that marks a replay. The default is "Idempotent-Replayed", and "-" turns it off.
	ReplayMarker string
	// ReplayHeaders are stored in addition to Content-Type, Content-Language, ETag, Last-Modified and the Location of a 2xx or 3xx.
	// Cookies, credentials, hop-by-hop headers and names that begin with "idemd-" are refused.
	ReplayHeaders []string
	// Decoders undo a Content-Encoding other than gzip and deflate, by its lowercase name.
	// Only a handler that ignores "Accept-Encoding: identity" needs one. The middleware closes each reader.
	Decoders map[string]func(io.Reader) (io.ReadCloser, error)

	// ReleaseStatuses free the key, so that a retry runs. They also apply to rendered errors. The range is 200 to 599.
	// List a status only if the handler then had no effect.
	ReleaseStatuses []int
	// NoEffectFor lists the errors that free the key, as [idemd.WithNoEffectFor] does.
	// List an error only if the whole request then had no effect.
	//
	// It applies to idemgin, idemecho and [Middleware.Serve]. A handler behind [Middleware.Wrap] calls [SetEffect] instead.
	NoEffectFor []error
	// Resolve decides about an abandoned or forgotten request, like an [idemd.Resolver]. For [idemd.Completed], it writes the response to w.
	// It serves all routes of the middleware. Without it, or after an error, the client gets 409.
	Resolve func(w http.ResponseWriter, r *http.Request, abandoned Abandoned) (idemd.Resolution, error)

	// IETF changes the status for a reused key from 409 to 422.
	IETF bool
	// ProblemBase precedes the type of a problem document. The default is "urn:idem:http:problem:".
	ProblemBase string
	// Challenge is the WWW-Authenticate header of a 401. The default is no header.
	Challenge string
	// RetryAfterSeconds is the Retry-After header of a 503 and of a pending request. The default is 1.
	RetryAfterSeconds int

	// KeyRing encrypts the stored responses. [idemd.ReadKeyFile] reads the gateway's key file.
	KeyRing idemd.KeyRing
	// AllowPlaintext is [idemd.WithAllowPlaintext].
	AllowPlaintext bool

	// Logger gets a warning for each response that leaves its record pending, and for each 500 and 503 of the middleware.
	// It gets at most 10 of them a second, with the storage key and the route's pattern, but without the handler's error.
	// The default is [slog.Default].
	Logger *slog.Logger
	// Tracer gets one span "idempotent_request" for each covered request, and can count the outcomes. They are executed,
	// not_stored, replayed, resolved, pending, conflict, abandoned, refused, unavailable and failed.
	// If Resolve frees a key, Tracer also gets a span "idem_resolve" with the outcome run_again.
	Tracer idemd.Tracer
}

// Abandoned describes the request that [Config.Resolve] decides about.
type Abandoned struct {
	Key       string    // Key is the Idempotency-Key without quotes.
	Principal Principal // Principal is the caller.
	Scope     string    // Scope is the caller's tenant.
	Since     time.Time // Since is the end of the hold, on the server's clock.
	Forgotten bool      // Forgotten is [idemd.Attempt.Forgotten].
	// Name, Note and TraceID describe the abandoned request, as in [idemd.Attempt].
	Name, Note, TraceID string
	// Derive returns what [Derive] returned to the handler.
	Derive func(name string) (string, error)
}

func (c *Config) setDefaults() {
	c.Retention = cmp.Or(c.Retention, 24*time.Hour)
	c.MaxRetention = cmp.Or(c.MaxRetention, 7*24*time.Hour)
	c.Hold = cmp.Or(c.Hold, min(2*time.Minute, c.Retention))
	c.MaxRequestBytes = cmp.Or(c.MaxRequestBytes, 64<<10)
	c.MaxResponseBytes = cmp.Or(c.MaxResponseBytes, 64<<10)
	c.MaxInFlight = cmp.Or(c.MaxInFlight, 1024)
	c.KeyPrefix = cmp.Or(c.KeyPrefix, "idem:http:v1:")
	c.KeyHeader = cmp.Or(c.KeyHeader, "Idempotency-Key")
	c.ReplayMarker = cmp.Or(c.ReplayMarker, "Idempotent-Replayed")
	c.ProblemBase = cmp.Or(c.ProblemBase, "urn:idem:http:problem:")
	c.RetryAfterSeconds = cmp.Or(c.RetryAfterSeconds, 1)
	c.Decoders, c.ReleaseStatuses = maps.Clone(c.Decoders), slices.Clone(c.ReleaseStatuses)
	c.ReplayHeaders, c.NoEffectFor = slices.Clone(c.ReplayHeaders), slices.Clone(c.NoEffectFor)
	for i, name := range c.ReplayHeaders {
		c.ReplayHeaders[i] = strings.ToLower(name)
	}
}

func (c *Config) check() error {
	for _, name := range c.ReplayHeaders {
		if !isStorable(name) || isReserved(name) || strings.EqualFold(name, c.ReplayMarker) {
			return fmt.Errorf("the header %q cannot be replayed; remove it from ReplayHeaders", name)
		}
	}
	switch marker := strings.ToLower(c.ReplayMarker); {
	case c.ExpireUnresolved && c.KeepUnresolved:
		return errors.New("ExpireUnresolved excludes KeepUnresolved")
	case c.ExpireUnresolved && (c.Repeatable || c.CreatedAt != nil):
		return errors.New("ExpireUnresolved excludes Repeatable and CreatedAt")
	case slices.Contains(c.NoEffectFor, nil):
		return errors.New("NoEffectFor needs errors, not nil")
	case c.MaxRequestBytes < 1 || c.MaxRequestBytes > bodyBytesMax:
		return errors.New("MaxRequestBytes must be 1 to 1048576")
	case c.MaxResponseBytes < 1 || c.MaxResponseBytes > bodyBytesMax:
		return errors.New("MaxResponseBytes must be 1 to 1048576")
	case c.MaxInFlight < 1:
		return errors.New("MaxInFlight must be 1 or more")
	case c.RetryAfterSeconds < 1:
		return errors.New("RetryAfterSeconds must be 1 or more")
	case slices.ContainsFunc(c.ReleaseStatuses, func(status int) bool { return status < 200 || status > 599 }):
		return errors.New("ReleaseStatuses must be 200 to 599")
	case len(c.KeyPrefix) > 128 || !isPrintable(c.KeyPrefix) || strings.ContainsAny(c.KeyPrefix, "{}"):
		return errors.New("KeyPrefix must be 1 to 128 printable ASCII characters without a space, { or }")
	case !namePattern.MatchString(strings.ToLower(c.KeyHeader)):
		return errors.New("KeyHeader must be a header name")
	case !isStorable(marker) || isReserved(marker) || marker == "location" || slices.Contains(numberedHeaders, marker):
		return errors.New("ReplayMarker must be a header name without another meaning")
	case cleanValue(c.Challenge) != c.Challenge:
		return errors.New("the Challenge must have no control characters")
	}
	return nil
}

func (c *Config) executorOptions() []idemd.Option {
	options := []idemd.Option{
		idemd.WithRetention(c.Retention), idemd.WithMaxRetention(c.MaxRetention), idemd.WithHold(c.Hold),
		idemd.WithRenewFor(0), idemd.WithWait(c.Wait), idemd.WithLogger(c.Logger), idemd.WithTracer(c.Tracer),
		idemd.WithKeepUnresolved(!c.ExpireUnresolved), bridge.ForHTTP.(idemd.Option),
	}
	if !c.KeepUnresolved && !c.ExpireUnresolved {
		options = append(options, bridge.Sliding.(idemd.Option))
	}
	if c.Repeatable {
		options = append(options, idemd.Repeatable())
	}
	if c.RepeatFor != 0 {
		options = append(options, idemd.WithRepeatFor(c.RepeatFor))
	}
	if c.RetryFor != nil {
		options = append(options, idemd.WithRetryFor(*c.RetryFor))
	}
	if c.KeyRing != nil {
		options = append(options, idemd.WithKeyRing(c.KeyRing))
	}
	if c.AllowPlaintext {
		options = append(options, idemd.WithAllowPlaintext())
	}
	return options
}
