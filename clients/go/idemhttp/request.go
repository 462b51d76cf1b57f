package idemhttp

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"io"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"idemd.example/idemd/internal/bridge"
)

var methods = []string{"POST", "PUT", "PATCH", "DELETE"}

// Principal is the authenticated caller. Each principal has its own keys. Each field has at most 8192 bytes.
// A plain id stands for a Principal with only that Subject.
type Principal struct {
	AuthenticationType string // AuthenticationType is optional. idem-gateway uses "gateway".
	Issuer             string // Issuer is optional. Set it if subjects come from several identity providers.
	Subject            string // Subject identifies the caller. An empty subject causes a 401.
}

// StorageKey returns the key of a request's record, for idemctl. key is the Idempotency-Key without quotes.
func (m *Middleware) StorageKey(principal Principal, scope, key string) string {
	return m.config.KeyPrefix + m.callKey(principal, scope, key)
}

func (m *Middleware) callKey(principal Principal, scope, key string) string {
	return "{" + hashFields(append(callerFields(m.namespace, principal, scope), key)...) + "}"
}

func callerFields(namespace string, p Principal, scope string) []any {
	return []any{namespace, p.AuthenticationType, p.Issuer, p.Subject, scope}
}

func isValidScope(scope string) bool { return scope != "" && len(scope) <= fieldBytesMax }

// operation identifies a request that has passed all checks.
type operation struct {
	principal   Principal
	scope       string
	key         string // the Idempotency-Key without quotes
	fingerprint string
}

// hashFields takes strings, byte slices, and nil for an absent field.
func hashFields(fields ...any) string {
	hash := sha256.New()
	for _, field := range fields {
		data, _ := field.([]byte)
		if text, ok := field.(string); ok {
			data = []byte(text)
		}
		length := uint64(len(data))
		if field == nil {
			length = math.MaxUint64
		}
		hash.Write(binary.BigEndian.AppendUint64(nil, length))
		hash.Write(data)
	}
	return hex.EncodeToString(hash.Sum(nil))
}

// accept checks the method, the login, the key, the body, the creation time and the note, in this order.
func (x *exchange) accept() (op operation, _ *problem) {
	r := x.r
	if h := handlingOf(r.Context()); h != nil && !h.isKeyless {
		return op, nested
	}
	if !slices.Contains(methods, r.Method) {
		return op, wrongMethod
	}
	principal := x.principal(r)
	if principal.Subject == "" {
		return op, unauthenticated
	}
	if max(len(principal.AuthenticationType), len(principal.Issuer), len(principal.Subject)) > fieldBytesMax {
		return op, principalTooLong
	}
	scope := x.scope(r)
	if !isValidScope(scope) {
		return op, wrongScope
	}
	key, p := parseKey(r.Header.Values(x.config.KeyHeader))
	if p != nil {
		return op, p
	}
	fields, p := requestFields(r)
	if p != nil {
		return op, p
	}
	var compared []byte
	if x.body, compared, p = readBody(r, int64(x.config.MaxRequestBytes)); p != nil {
		return op, p
	}
	if x.config.CreatedAt != nil {
		if x.createdAt, p = x.readCreationTime(key); p != nil {
			return op, p
		}
	}
	if x.config.Note != nil {
		if x.note, p = x.readNote(); p != nil {
			return op, p
		}
	}
	fields = append(append(fields, compared), callerFields(x.namespace, principal, scope)...)
	// With these headers, frameworks run a POST as another method.
	for _, name := range []string{"x-http-method-override", "x-http-method", "x-method-override"} {
		for _, value := range r.Header.Values(name) {
			fields = append(fields, name, value)
		}
	}
	fingerprint := hashFields(fields...)
	return operation{principal, scope, key, fingerprint}, nil
}

// readCreationTime checks the range of [idemd.WithCreatedAt] itself, because a wrong time is the client's fault.
func (x *exchange) readCreationTime(key string) (time.Time, *problem) {
	createdAt := x.config.CreatedAt(x.copyRequest(x.r.Context()), key)
	if createdAt.Before(bridge.CreatedAtMin) || time.Until(createdAt) > time.Minute {
		return createdAt, creationTimeInvalid
	}
	return createdAt, nil
}

// copyRequest returns the request with an unread body.
func (x *exchange) copyRequest(ctx context.Context) *http.Request {
	r := x.r.Clone(ctx)
	if x.r.Body != http.NoBody {
		r.Body = io.NopCloser(bytes.NewReader(x.body))
	}
	return r
}

var (
	quotedPattern = regexp.MustCompile(`^"([^"\\]|\\["\\])*"$`)
	unquote       = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `"`, "")
	originPattern = regexp.MustCompile(`^[A-Za-z]+://[^/?]*`)
)

// parseKey gives a structured-field string (RFC 9651) the same key as the bare form.
func parseKey(values []string) (string, *problem) {
	if len(values) == 0 {
		return "", keyMissing
	}
	if len(values) > 1 {
		return "", keyRepeated
	}
	key := values[0]
	if strings.HasPrefix(key, `"`) {
		if !quotedPattern.MatchString(key) {
			return "", keyInvalid
		}
		key = unquote.Replace(key)
	}
	if key == "" {
		return "", keyEmpty
	}
	if len(key) > 255 || !isPrintable(key) {
		return "", keyInvalid
	}
	return key, nil
}

func isPrintable(text string) bool {
	return !strings.ContainsFunc(text, func(c rune) bool { return c < '!' || c > '~' })
}

// requestFields returns the method, the path, the query and the content type.
func requestFields(r *http.Request) ([]any, *problem) {
	// StripPrefix changes the URL, but not RequestURI. A request from http.NewRequest has only the URL.
	target := cmp.Or(r.RequestURI, r.URL.RequestURI())
	path, query, hasQuery := strings.Cut(target[len(originPattern.FindString(target)):], "?")
	types := r.Header.Values("Content-Type")
	switch {
	case len(types) > 1:
		return nil, contentTypeRepeated
	case len(path) > fieldBytesMax:
		return nil, pathTooLong
	case len(query) > fieldBytesMax:
		return nil, queryTooLong
	case len(types) == 1 && len(types[0]) > fieldBytesMax:
		return nil, contentTypeTooLong
	}
	fields := []any{r.Method, cmp.Or(path, "/"), nil, nil}
	if hasQuery {
		fields[2] = query
	}
	if len(types) == 1 {
		fields[3] = types[0]
	}
	return fields, nil
}
