package idemd

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	h "idemd.example/idemd/internal/harness"
)

type (
	// Refusal is a result whose field Declined was renamed.
	Refusal struct {
		ID      string
		Refused bool
	}
	migrating Refusal
	versioned Refusal
	tree      struct {
		Name     string
		Children []*tree `json:",omitempty"`
	}
)

func (m *migrating) UnmarshalJSON(data []byte) error {
	var old struct{ Declined bool }
	defer func() { m.Refused = old.Declined }()
	return json.Unmarshal(data, &old)
}

func (versioned) MarshalJSON() ([]byte, error) { return []byte(`{"ID":"1","Version":2}`), nil }

// checkReplay replays stored as a T. renamed has the unknown and the missing field, or nothing for a harmless change.
func checkReplay[T any](t *testing.T, stored string, renamed ...string) {
	t.Helper()
	e := newExecutor(t, &MemoryStore{})
	is(t, try(e, "k", returning(Raw(stored))), nil)
	err := try(e, "k", func(context.Context) (T, error) { panic("the work ran") })
	if renamed == nil {
		is(t, err, nil)
		return
	}
	is(t, err, ErrUndecodable)
	text := fmt.Sprint(err)
	h.Contains(t, text, fmt.Sprintf("%q and lacks %q", renamed[0], renamed[1]))
	h.Equal(t, strings.Contains(text, "4242"), false)
}

const decline = `{"ID":"card-4242","Declined":true}`

func TestRenamedFieldIsUndecodable(t *testing.T) {
	checkReplay[Refusal](t, decline, "Declined", "Refused")
	checkReplay[**Refusal](t, decline, "Declined", "Refused")
	checkReplay[map[string][][1]*Refusal](t, `{"card-4242":[[null],[`+decline+`]]}`, "Declined", "Refused")
	checkReplay[struct{ Inner Refusal }](t, `{"INNER":`+decline+`}`, "Declined", "Refused")
	checkReplay[struct{ Refusal }](t, decline, "Declined", "Refused")
	checkReplay[struct{ order }](t, `{"Number":1}`, "Number", "ID")
	checkReplay[tree](t, `{"Name":"a","Children":[{"Title":"b"}]}`, "Title", "Name")
	checkReplay[struct {
		Refusal `json:"refusal"`
	}](t, `{"ID":"1"}`, "ID", "refusal")
	checkReplay[struct {
		Declined bool `json:"is_declined"`
	}](t, `{"Declined":true}`, "Declined", "is_declined")
	checkReplay[struct {
		Declined bool `json:"-"`
		Refused  *bool
	}](t, `{"Declined":true}`, "Declined", "Refused")
	// A struct is never empty.
	checkReplay[struct {
		Paid time.Time `json:",omitempty"`
	}](t, `{"At":"2027-01-01T00:00:00Z"}`, "At", "Paid")
}

func TestOtherChangesOfATypeAreHarmless(t *testing.T) {
	checkReplay[Refusal](t, `{"ID":"1"}`)
	checkReplay[Refusal](t, `{"ID":"1","Refused":true,"Note":""}`)
	checkReplay[Refusal](t, `{"id":"1","REFUſED":true,"Note":""}`)
	checkReplay[Refusal](t, `null`)
	checkReplay[[]Refusal](t, `[{"ID":"1"},{"ID":"1","Refused":true,"Note":""}]`)
	checkReplay[map[string]any](t, decline)
	checkReplay[struct{ Any, Raw json.RawMessage }](t, `{"Any":`+decline+`,"Raw":1e999}`)
	checkReplay[[]migrating](t, `[`+decline+`]`)
	checkReplay[versioned](t, `{"ID":"1","Version":2}`)
	checkReplay[struct {
		Cents int `json:"€"`
	}](t, `{"€":1}`)
	checkReplay[struct {
		Inner Refusal `json:",embed"`
	}](t, `{"ID":"1","Refused":true}`)
	checkReplay[struct{ *Refusal }](t, `{"Note":""}`)
	checkReplay[struct {
		Refused bool `json:"Declined"`
	}](t, decline)
	checkReplay[struct {
		Reason string    `json:"reason,omitempty"`
		Paid   time.Time `json:",omitzero"`
		Cache  int       `json:"-"`
		_      int
	}](t, decline)
}
