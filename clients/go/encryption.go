package idemd

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
)

// docs/internals/libraries.md describes the format.
const (
	magic         = "\xffIDE"
	formatVersion = 1
	idOffset      = len(magic) + 2
	saltBytes     = 32
)

// Each AES key encrypts only one result.
var zeroNonce [12]byte

type encryptionKey struct {
	id, mark string
	secret   secret
}

// protect gets the current key before BEGIN, and hides the fingerprint.
func (r *record) protect(ctx context.Context) *Error {
	if err := r.fetchKey(ctx); err != nil {
		return err
	}
	if r.ring != nil && r.fingerprint != NoFingerprint {
		if r.allowPlaintext {
			r.plainFingerprint = r.fingerprint
		}
		r.fingerprint = r.hide(r.fingerprint)
	}
	return nil
}

// fetchKey gets the key that encrypts the record's result.
func (r *record) fetchKey(ctx context.Context) *Error {
	if r.ring == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, r.confirmFor)
	defer cancel()
	id, secret, err := r.ring.Current(ctx, r.key)
	if err := checkKey(id, secret, err); err != nil {
		return err
	}
	r.encryption = &encryptionKey{id: id, mark: r.encryptionMark(), secret: newSecret(string(secret))}
	return nil
}

func checkKey(id string, secret []byte, err error) *Error {
	switch {
	case errors.Is(err, ErrKeyDestroyed):
		return fail(ErrKeyDestroyed, err)
	case err != nil:
		return fail(ErrKeyUnavailable, err)
	case len(secret) != secretBytes || !keyIDPattern.MatchString(id):
		return fail(ErrKeyUnavailable, errors.New("the key ring must return a secret of 32 bytes, and an id of 1 to 128 printable characters"))
	}
	return nil
}

func (r *record) hide(fingerprint string) string {
	mac := hmac.New(sha256.New, r.ring.FingerprintSecret())
	mac.Write([]byte(fingerprint))
	return hex.EncodeToString(mac.Sum(nil))
}

// newCipher takes the bytes before the ciphertext, which end with the salt.
func (r *record) newCipher(secret, header []byte) (_ cipher.AEAD, associated []byte, _ error) {
	key, err := hkdf.Key(sha256.New, secret, header[len(header)-saltBytes:], "idemd result 1", secretBytes)
	if err != nil {
		return nil, nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, nil, err
	}
	for _, field := range []string{string(header), r.key, r.fingerprint} {
		associated = append(binary.BigEndian.AppendUint32(associated, uint32(len(field))), field...)
	}
	gcm, err := cipher.NewGCM(block)
	return gcm, associated, err
}

func (r *record) encrypt(plain []byte) (string, error) {
	if r.ring == nil {
		if bytes.HasPrefix(plain, []byte(magic)) {
			return "", errors.New("the result begins like an encrypted result, so a replay could not read it")
		}
		return string(plain), nil
	}
	id, salt := r.encryption.id, make([]byte, saltBytes)
	rand.Read(salt)
	header := slices.Concat([]byte(magic), []byte{formatVersion, byte(len(id))}, []byte(id), salt)
	gcm, associated, err := r.newCipher(r.encryption.secret(), header)
	if err != nil {
		return "", err
	}
	return string(gcm.Seal(header, zeroNonce[:], plain, associated)), nil
}

func (r *record) decrypt(ctx context.Context, stored []byte) ([]byte, *Error) {
	switch isEncrypted := bytes.HasPrefix(stored, []byte(magic)); {
	case !isEncrypted && (r.ring == nil || r.allowPlaintext):
		return stored, nil
	case !isEncrypted:
		return nil, fail(ErrUndecodable, errors.New("the result is not encrypted; use WithAllowPlaintext during a migration"))
	case r.ring == nil:
		return nil, fail(ErrUndecodable, errors.New("the result is encrypted; use WithKeyRing"))
	}
	id, header := parseHeader(stored)
	if !keyIDPattern.MatchString(id) {
		return nil, fail(ErrUndecodable, errors.New("the encrypted result is damaged, or has a newer format"))
	}
	ctx, cancel := context.WithTimeout(ctx, r.confirmFor)
	defer cancel()
	secret, err := r.ring.Lookup(ctx, id)
	if err := checkKey(id, secret, err); err != nil {
		return nil, err
	}
	gcm, associated, err := r.newCipher(secret, header)
	if err != nil {
		return nil, fail(ErrUndecodable, err)
	}
	plain, err := gcm.Open(nil, zeroNonce[:], stored[len(header):], associated)
	if err != nil {
		return nil, fail(ErrUndecodable, fmt.Errorf("the secret of the key %s is wrong, or the result was changed or moved", id))
	}
	return plain, nil
}

// parseHeader returns an empty id for a damaged header.
func parseHeader(stored []byte) (id string, header []byte) {
	if len(stored) < idOffset || stored[len(magic)] != formatVersion {
		return "", nil
	}
	idEnd := idOffset + int(stored[idOffset-1])
	if len(stored) < idEnd+saltBytes {
		return "", nil
	}
	return string(stored[idOffset:idEnd]), stored[:idEnd+saltBytes]
}
