package idemd

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const secretBytes = 32

var keyIDPattern = regexp.MustCompile(`^[!-~]{1,128}$`)

// KeyRing supplies the keys that encrypt results. It must be safe for concurrent use.
//
// A secret has 32 bytes. An id has 1 to 128 printable ASCII characters without spaces.
// Return [ErrKeyDestroyed] for a key that no longer exists. Any other error fails the call with [ErrKeyUnavailable].
type KeyRing interface {
	// Current returns the key for a new result. fullKey is the prefix and the key, so each customer can have a key.
	Current(ctx context.Context, fullKey string) (id string, secret []byte, err error)
	// Lookup returns the secret for a stored result.
	Lookup(ctx context.Context, id string) (secret []byte, err error)
	// FingerprintSecret returns the secret that hides fingerprints. It must never change, and must not block.
	FingerprintSecret() []byte
}

// ReadKeyFile reads a key ring in the format of all idemd libraries and tools. null marks a destroyed key.
//
//	{"fingerprint_secret": "64 hex digits", "current": "b", "keys": {"a": null, "b": "64 hex digits"}}
//
// The file is UTF-8, or UTF-16 with a byte order mark. Each error is [ErrInvalid], and does not quote the file.
func ReadKeyFile(path string) (KeyRing, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, invalid("the key file cannot be read: %w", err)
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), data)
	// The decoder reports no invalid bytes. It copies those of UTF-8, and replaces those of UTF-16. ContainsRune finds both.
	if err != nil || (!utf8.Valid(data) && bytes.ContainsRune(text, utf8.RuneError)) {
		return nil, invalid("key file %s: the file has invalid bytes; save it as UTF-8", path)
	}
	var file struct {
		FingerprintSecret string             `json:"fingerprint_secret"`
		Current           string             `json:"current"`
		Keys              map[string]*string `json:"keys"`
	}
	if json.Unmarshal(text, &file) != nil {
		return nil, invalid("key file %s: expected a JSON object with fingerprint_secret, current and keys", path)
	}
	ring := &keyFile{current: file.Current, fingerprint: parseSecret(file.FingerprintSecret), keys: map[string]secret{}}
	if ring.fingerprint == nil {
		return nil, invalid("key file %s: fingerprint_secret must be 64 hexadecimal digits", path)
	}
	for id, digits := range file.Keys {
		if !keyIDPattern.MatchString(id) {
			return nil, invalid("key file %s: a key id must have 1 to 128 printable ASCII characters without spaces", path)
		}
		if digits == nil {
			ring.keys[id] = nil
		} else if ring.keys[id] = parseSecret(*digits); ring.keys[id] == nil {
			return nil, invalid("key file %s: each key must be 64 hexadecimal digits or null", path)
		}
	}
	if ring.keys[ring.current] == nil {
		return nil, invalid("key file %s: current must name a key with a secret", path)
	}
	return ring, nil
}

// secret is a function, so that formatted output cannot show the bytes.
type secret func() []byte

func newSecret(text string) secret { return func() []byte { return []byte(text) } }

func parseSecret(digits string) secret {
	bytes, err := hex.DecodeString(digits)
	if err != nil || len(bytes) != secretBytes {
		return nil
	}
	return newSecret(string(bytes))
}

type keyFile struct {
	current     string
	fingerprint secret
	keys        map[string]secret // A destroyed key is nil.
}

func (f *keyFile) FingerprintSecret() []byte { return f.fingerprint() }

func (f *keyFile) Current(context.Context, string) (string, []byte, error) {
	return f.current, f.keys[f.current](), nil
}

func (f *keyFile) Lookup(_ context.Context, id string) ([]byte, error) {
	key, isListed := f.keys[id]
	if !isListed {
		return nil, fmt.Errorf("the key file does not list the key %s", id)
	}
	if key == nil {
		return nil, fmt.Errorf("key %s: %w", id, ErrKeyDestroyed)
	}
	return key(), nil
}
