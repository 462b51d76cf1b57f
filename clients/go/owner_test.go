package idemd

import (
	"fmt"
	"os"
	"strings"
	"testing"

	h "idemd.example/idemd/internal/harness"
)

type ownerVector struct {
	Ring, Kind, Host, Owner string
	Repeatable              bool
	PID                     int
}

func TestOwnersAreMadeLikeTheVectors(t *testing.T) {
	token := h.Vector[string]("owners", "token")
	for _, v := range h.Vector[[]ownerVector]("owners", "made") {
		r := &record{isHTTP: v.Kind == "http", repeatable: v.Repeatable}
		if v.Ring != "" {
			r.encryption = &encryptionKey{mark: "enc-" + v.Ring + "-"}
		}
		h.Equal(t, newProcess(v.Host, v.PID).owner(r.marks(), token), v.Owner)
	}
}

func TestOwnersAreReadLikeTheVectors(t *testing.T) {
	for _, v := range h.Vector[[]ownerVector]("owners", "read") {
		h.Equal(t, []any{v.Owner, isHTTPOwner(v.Owner), isRepeatableOwner(v.Owner)}, []any{v.Owner, v.Kind != "plain", v.Repeatable})
	}
}

func TestOwnerNamesThisProcess(t *testing.T) {
	owner := new(record).newOwner()
	h.Equal(t, ownerPattern.MatchString(owner), true)
	h.Equal(t, strings.HasSuffix(owner, fmt.Sprint(":", os.Getpid())), true)
}
