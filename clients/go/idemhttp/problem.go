package idemhttp

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"

	"idemd.example/idemd"
)

const problemType = "application/problem+json"

// problem is an error response of the middleware (RFC 9457).
type problem struct {
	outcome             string
	status              int
	name, title, detail string
}

func (p *problem) Error() string { return p.detail }

func refused(status int, detail string) *problem { return &problem{"refused", status, "", "", detail} }
func unavailable(detail string) *problem         { return &problem{"unavailable", 503, "", "", detail} }
func failed(detail string) *problem              { return &problem{"failed", 500, "", "", detail} }

// onlyStatus replaces a response that is too large.
func onlyStatus(status int) *problem {
	return &problem{status: status, detail: "The response is too large to store, so only its status is stored."}
}

func badKey(detail string) *problem {
	return &problem{"refused", 400, "missing-or-invalid", "Idempotency-Key is missing or invalid", detail}
}

// These texts equal those of the Rust layer.
var (
	wrongMethod         = refused(405, "This resource accepts only POST, PUT, PATCH and DELETE.")
	unauthenticated     = refused(401, "The request has no authenticated subject.")
	nested              = refused(500, "The service is misconfigured: this route has two idempotency layers.")
	wrongScope          = refused(500, "The service is misconfigured: the scope is empty or too long.")
	principalTooLong    = refused(500, "The service is misconfigured: the principal is too long.")
	keyMissing          = badKey("Send one Idempotency-Key header.")
	keyRepeated         = badKey("There is more than one Idempotency-Key header.")
	keyEmpty            = badKey("The Idempotency-Key is empty.")
	keyInvalid          = badKey("The Idempotency-Key must be 1 to 255 printable ASCII characters without spaces, optionally quoted.")
	creationTimeInvalid = badKey("This service needs the creation time of the request, usually as an Idempotency-Key that is a UUIDv7. The time must be from 2001 to 60 seconds in the future.")
	pathTooLong         = refused(400, "The path is longer than 8192 bytes.")
	queryTooLong        = refused(400, "The query is longer than 8192 bytes.")
	contentTypeTooLong  = refused(400, "The Content-Type is longer than 8192 bytes.")
	contentTypeRepeated = refused(400, "There is more than one Content-Type header.")
	requestTooLarge     = refused(413, "The request body is over the limit. The handler did not run.")
	requestBroken       = refused(400, "The request body ended early. The handler did not run.")
	wrongLength         = refused(400, "The Content-Length is invalid or does not match the body. The handler did not run.")

	tooManyInFlight   = unavailable("Too many requests are in flight. The handler did not run.")
	storeUnavailable  = unavailable("The idempotency store is unavailable. The handler did not run.")
	keyUnavailable    = unavailable("The encryption key is unavailable. The handler did not run.")
	completionUnknown = unavailable("The handler ran, but it is unclear whether its response was stored. Retry with the same key.")

	pending = &problem{"pending", 409, "in-progress", "A request with this Idempotency-Key is in progress",
		"The first request is still running or has failed. Retry later with the same key and request."}
	// doubtfulRefusal replaces a 4xx of a takeover that is not stored. Only the tracer can tell it from pending.
	doubtfulRefusal = &problem{"failed", pending.status, pending.name, pending.title, pending.detail}

	abandoned = &problem{"abandoned", 409, "abandoned", "A request with this Idempotency-Key was abandoned",
		"The first request did not finish and may have taken effect. Retry with the same key after the service has resolved it."}
	forgotten = &problem{"abandoned", 409, "abandoned", "A request with this Idempotency-Key was abandoned",
		"An earlier request with this key may have taken effect, and its record may be lost. The service must check its effect before it can run the request."}
	conflict = &problem{"conflict", 409, "reused", "Idempotency-Key was used for another request",
		"The method, URI, content type or body differs from the first request with this key, which may have taken effect. A retry must repeat that request exactly."}

	keyDestroyed      = failed("The encryption key was destroyed, so its stored responses are erased. The handler did not run.")
	undecryptable     = failed("The stored response cannot be decrypted. The handler did not run.")
	envelopeVersion   = failed("The stored response was written by another version. The handler did not run.")
	malformedEnvelope = failed("The stored response cannot be read. The handler did not run.")
	holdEnded         = failed("The handler did not finish before the hold ended.")
	completionRefused = failed("The handler ran, but its response was not stored: the record has expired, or was deleted or resolved.")
	switchedProtocols = failed("The handler switched protocols or returned a 1xx status, which cannot be replayed.")
	eventStream       = failed("The handler returned text/event-stream, which cannot be replayed.")
	partial           = failed("The handler returned 206 Partial Content, which cannot be replayed.")
	trailers          = failed("The handler returned trailers, which cannot be replayed.")
	responseTooLarge  = failed("The handler ran, but its response body is over the limit.")
	headersTooLarge   = failed("The handler ran, but the headers to store exceed 8192 bytes.")
	tooManyHeaders    = failed("The handler ran, but the headers to store have more than 255 values.")
	responseBroken    = failed("The handler ran, but its response body ended in an error.")
)

// Only this package has these texts.
var (
	bodyConsumed   = refused(500, "The service is misconfigured: earlier middleware has read the request body. It must put the bytes back into Request.Body.")
	lengthRequired = refused(411, "The request body is empty, or earlier middleware has read it without putting it back. Send an empty body with Content-Length: 0.")
	noteTooLong    = refused(500, "The service is misconfigured: the route's name and its note have more than 256 bytes.")
	noResponse     = failed("The handler ran, but wrote no response.")
	encoded        = failed("The handler ran, but its Content-Encoding is invalid or has no decoder.")
	deadlinePassed = unavailable("The request's deadline has passed. The handler did not run.")
	lateError      = failed("The handler began a response, and then reported an error.")
)

func unresolved(isForgotten bool) *problem {
	if isForgotten {
		return forgotten
	}
	return abandoned
}

func problemFor(err *idemd.Error) *problem {
	if p, ok := errors.AsType[*problem](err); ok {
		return p
	}
	switch err.Kind {
	case idemd.ErrStore:
		return storeUnavailable
	case idemd.ErrAbandoned:
		return unresolved(err.Forgotten)
	case idemd.ErrKeyUnavailable:
		return keyUnavailable
	case idemd.ErrKeyDestroyed:
		return keyDestroyed
	case idemd.ErrUndecodable:
		return undecryptable
	}
	return completionUnknown
}

func (p *problem) statusFor(config *Config) int {
	if p == conflict && config.IETF {
		return http.StatusUnprocessableEntity
	}
	return p.status
}

func (p *problem) document(config *Config) []byte {
	var document struct {
		Type   string `json:"type"`
		Title  string `json:"title"`
		Status int    `json:"status"`
		Detail string `json:"detail"`
		// Stripe's SDKs raise an error only for a document with this member.
		Error struct {
			Type    string `json:"type"`
			Message string `json:"message"`
		} `json:"error"`
	}
	document.Type, document.Status, document.Error.Type = "about:blank", p.statusFor(config), "invalid_request_error"
	if p.name != "" {
		document.Type, document.Error.Type = config.ProblemBase+p.name, "idempotency_error"
	} else if p.status >= 500 {
		document.Error.Type = "api_error"
	}
	document.Title = strings.ReplaceAll(cmp.Or(p.title, http.StatusText(p.status)), "Idempotency-Key", config.KeyHeader)
	document.Detail = strings.ReplaceAll(p.detail, "Idempotency-Key", config.KeyHeader)
	document.Error.Message = document.Detail
	if p.status == http.StatusRequestEntityTooLarge {
		document.Title = "Payload Too Large" // net/http has an older name.
	}
	body, _ := json.Marshal(document) // Strings and numbers cannot fail.
	return body
}

func (p *problem) send(w http.ResponseWriter, config *Config) {
	header := w.Header()
	header.Set("Content-Type", problemType)
	switch {
	case p == wrongMethod:
		header.Set("Allow", strings.Join(methods, ", "))
	case p == unauthenticated && config.Challenge != "":
		header.Set("WWW-Authenticate", config.Challenge)
	case p == pending || p == doubtfulRefusal || p.status == http.StatusServiceUnavailable:
		header.Set("Retry-After", strconv.Itoa(config.RetryAfterSeconds))
	}
	w.WriteHeader(p.statusFor(config))
	w.Write(p.document(config))
}
