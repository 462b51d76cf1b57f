package idemd

import (
	"crypto/rand"
	"regexp"
	"strings"
)

// An owner is [enc-XXXXXXXX-][http-|http-gateway-][repeatable-]TOKEN[-forgotten].
// The marks tell idemctl and later attempts how to resolve the record. Only this file writes and reads them.

// forgottenSuffix ends the owner of a record that the server has written for an operation in doubt.
const forgottenSuffix = "-forgotten"

var (
	httpOwner       = regexp.MustCompile(`^(enc-[0-9a-f]{8}-)?http-`)
	repeatableOwner = regexp.MustCompile(`^(enc-[0-9a-f]{8}-)?(http-|http-gateway-)?repeatable-`)
)

func isHTTPOwner(owner string) bool { return httpOwner.MatchString(owner) }

func isRepeatableOwner(owner string) bool { return repeatableOwner.MatchString(owner) }

func isForgottenOwner(owner string) bool { return strings.HasSuffix(owner, forgottenSuffix) }

func (r *record) encryptionMark() string { return "enc-" + r.hide("owner")[:8] + "-" }

// newOwner returns a random token with the marks of the record.
func (r *record) newOwner() string {
	var marks string
	if r.encryption != nil {
		marks = r.encryption.mark
	}
	if r.isHTTP {
		marks += "http-"
	}
	if r.repeatable {
		marks += "repeatable-"
	}
	return marks + rand.Text()
}
