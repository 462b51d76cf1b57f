package idemhttp

import "testing"

func TestFate(t *testing.T) {
	statuses := []int{0, 201, 303, 401, 402, 403, 408, 409, 429, 500}
	// Each letter is the fate after one status: abort, complete or pending.
	for e, want := range map[ending]string{
		{}:                                     "pccccccccc",
		{isThrown: true}:                       "pppcccpcpp",
		{isLate: true}:                         "pcccccpcpp",
		{isLate: true, isThrown: true}:         "ppppcppppp",
		{isRepeatable: true}:                   "pcccccpcpp",
		{isRepeatable: true, isTakeover: true}: "pcppcppppp",
		{isRepeatable: true, isTakeover: true, isThrown: true}:    "ppppcppppp",
		{isRepeatable: true, hasNoEffect: true, isThrown: true}:   "aaaaaaaaaa",
		{isRepeatable: true, hasNoEffect: true, isTakeover: true}: "pppppppppp",
		{isUnknown: true}:                    "pppppppppp",
		{isUnknown: true, hasNoEffect: true}: "pppppppppp",
	} {
		for i, status := range statuses {
			e.status = status
			if got := map[fate]byte{fateAbort: 'a', fateComplete: 'c', fatePending: 'p'}[e.fate()]; got != want[i] {
				t.Errorf("%+v: got %c, want %c", e, got, want[i])
			}
		}
	}
}
