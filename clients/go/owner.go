package idemd

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

// An owner is idemd1:[enc-XXXXXXXX-][http-|http-gateway-][repeatable-]TOKEN@HOST:PID[-forgotten].
// The marks tell idemctl and later attempts how to resolve the record. An owner of any other form has no marks.
// Only this file writes and reads owners.

const (
	ownerPrefix = "idemd1:"
	// forgottenSuffix ends the owner of a record that the server has written for an operation in doubt.
	forgottenSuffix = "-forgotten"
	ownerBytesMax   = tokenBytesMax - len(forgottenSuffix)
	// A shortened host keeps its end, where the names of a deployment's pods differ.
	hostEndBytes = 10
)

var ownerPattern = regexp.MustCompile(
	`^idemd1:(?P<encryption>enc-[0-9a-f]{8}-)?(?P<http>http-|http-gateway-)?(?P<repeatable>repeatable-)?` +
		`[0-9a-f]{32}@[A-Za-z0-9._-]+:[0-9]{1,10}(?:-forgotten)?$`)

// markOf returns the owner's mark in one group of the pattern, or "".
func markOf(owner, group string) string {
	groups := ownerPattern.FindStringSubmatch(owner)
	if groups == nil {
		return ""
	}
	return groups[ownerPattern.SubexpIndex(group)]
}

func isHTTPOwner(owner string) bool { return markOf(owner, "http") != "" }

func isRepeatableOwner(owner string) bool { return markOf(owner, "repeatable") != "" }

func isForgottenOwner(owner string) bool { return strings.HasSuffix(owner, forgottenSuffix) }

func (r *record) encryptionMark() string { return "enc-" + r.hide("owner")[:8] + "-" }

// newOwner returns an owner with the marks of the record and a random token.
func (r *record) newOwner() string {
	var token [16]byte
	rand.Read(token[:])
	return thisProcess().owner(r.marks(), hex.EncodeToString(token[:]))
}

func (r *record) marks() (marks string) {
	if r.encryption != nil {
		marks = r.encryption.mark
	}
	if r.isHTTP {
		marks += "http-"
	}
	if r.repeatable {
		marks += "repeatable-"
	}
	return marks
}

// process lets an operator find the worker that has begun an operation.
type process struct{ host, id string }

// A Go program cannot fork without exec, so its process id never changes.
var thisProcess = sync.OnceValue(func() process {
	host, _ := os.Hostname() // After an error, the name is empty.
	return newProcess(host, os.Getpid())
})

func newProcess(host string, id int) process {
	name := []byte(cmp.Or(host, "unknown"))
	for i, b := range name {
		isAllowed := 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9' || b == '.' || b == '-'
		if !isAllowed {
			name[i] = '_'
		}
	}
	return process{host: string(name), id: strconv.Itoa(id)}
}

func (p process) owner(marks, token string) string {
	host := p.host
	room := ownerBytesMax - len(ownerPrefix) - len(marks) - len(token) - len("@:") - len(p.id)
	if len(host) > room {
		host = host[:room-len("..")-hostEndBytes] + ".." + host[len(host)-hostEndBytes:]
	}
	return ownerPrefix + marks + token + "@" + host + ":" + p.id
}
