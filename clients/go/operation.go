package idemd

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
)

var (
	namePattern = regexp.MustCompile(`^[\w.:-]{1,64}$`)
	errName     = errors.New("a name must have 1 to 64 characters of A-Za-z0-9_.:-")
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
