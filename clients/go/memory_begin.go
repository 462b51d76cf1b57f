package idemd

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"idemd.example/idemd/internal/bridge"
)

// memoryBegin has the arguments of a BEGIN for a [MemoryStore]. All durations are milliseconds.
type memoryBegin struct {
	fingerprint, owner     string
	name, note             string
	ttl, hold, age, repeat int64
	has                    map[string]bool // by option
}

var errBeginSyntax = errors.New("syntax error; expected HOLD hold_ms, KEEP, SLIDING, AGE age_ms, REPEAT repeat_ms, RETRYABLE, FENCE, " +
	"NAME name or NOTE note, each once; KEEP needs HOLD, SLIDING needs KEEP, AGE needs KEEP, and REPEAT needs KEEP")

// parse reads the words after the owner.
func (b *memoryBegin) parse(args []string, ttlMax int64) (err error) {
	b.has = map[string]bool{}
	b.ttl, err = parseTime("ttl_ms", args[0], 1, ttlMax)
	for i := 1; i < len(args) && err == nil; i++ {
		option := strings.ToUpper(args[i])
		switch {
		case b.has[option]:
			err = errBeginSyntax
		case slices.Contains([]string{"HOLD", "AGE", "REPEAT", "NAME", "NOTE"}, option) && i+1 == len(args):
			err = errArity
		case option == "HOLD":
			i++
			b.hold, err = parseTime("hold_ms", args[i], 1, b.ttl)
		case option == "AGE":
			i++
			b.age, err = parseTime("age_ms", args[i], 0, latestTime)
		case option == "REPEAT":
			i++
			b.repeat, err = parseTime("repeat_ms", args[i], 1, latestTime)
		case option == "NAME":
			i++
			b.name = args[i]
		case option == "NOTE":
			i++
			b.note = args[i]
		case option != "KEEP" && option != "SLIDING" && option != "RETRYABLE" && option != "FENCE":
			err = errBeginSyntax
		}
		b.has[option] = true
	}
	switch needsKeep := b.has["SLIDING"] || b.has["AGE"] || b.has["REPEAT"]; {
	case err != nil:
		return err
	case b.has["KEEP"] && !b.has["HOLD"], needsKeep && !b.has["KEEP"]:
		return errBeginSyntax
	case len(b.name)+len(b.note) > bridge.LabelBytesMax:
		return errors.New("name and note must have at most 256 bytes together")
	}
	return nil
}

func (m *MemoryStore) begin(key, fingerprint, owner string, args []string) (any, error) {
	b := memoryBegin{fingerprint: fingerprint, owner: owner}
	if err := b.parse(args, m.ttlMax()); err != nil {
		return nil, err
	}
	r := m.records[key]
	if r == nil || r.released {
		r = m.newRecord(b, r)
		m.records[key] = r
		if r.kept != nil && r.kept.isForgotten {
			return r.abandoned(), nil
		}
		return m.acquired(b), nil
	}
	if r.fingerprint == fingerprint {
		m.postpone(r)
	}
	switch {
	case r.fingerprint != fingerprint:
		return []any{"conflict"}, nil
	case r.completed:
		return []any{"completed", r.result}, nil
	case m.isAbandoned(r) && b.has["HOLD"]:
		return m.repeatOrReport(b, r), nil
	case m.isAbandoned(r) || !b.has["RETRYABLE"] || r.owner != owner:
		return []any{"pending"}, nil
	}
	return m.acquired(b), nil
}

// postpone moves the deadline of a sliding record that a retry has found, at most once an hour.
func (m *MemoryStore) postpone(r *memoryRecord) {
	if r.kept == nil || !r.kept.isSliding || r.kept.isForgotten {
		return
	}
	if deadline := r.kept.deadline(m.now); deadline-slide > r.deadline {
		r.deadline = deadline
	}
}

// repeatOrReport answers a BEGIN that has found an abandoned record.
func (m *MemoryStore) repeatOrReport(b memoryBegin, r *memoryRecord) []any {
	created := max(m.now-b.age, 0)
	if r.kept != nil {
		created = min(created, r.kept.created)
	}
	if m.now-created >= b.repeat {
		return r.abandoned()
	}
	r.owner, r.holdUntil, r.name, r.note = b.owner, m.now+b.hold, b.name, b.note
	r.kept = &keptFields{ttl: b.ttl, created: created, followsRelease: true, isSliding: b.has["SLIDING"]}
	r.deadline = r.kept.deadline(m.now)
	return m.acquired(b)
}

func (r *memoryRecord) abandoned() []any {
	return []any{"abandoned", r.owner, strconv.FormatInt(r.holdUntil, 10)}
}

// newRecord returns the record for a key that has no record, or only a released one.
func (m *MemoryStore) newRecord(b memoryBegin, released *memoryRecord) *memoryRecord {
	r := &memoryRecord{fingerprint: b.fingerprint, owner: b.owner, name: b.name, note: b.note, deadline: m.now + b.ttl}
	if b.has["HOLD"] {
		r.holdUntil = m.now + b.hold
	}
	if !b.has["KEEP"] {
		return r
	}
	r.kept = &keptFields{ttl: b.ttl, created: max(m.now-b.age, 0), followsRelease: released != nil, isSliding: b.has["SLIDING"]}
	if released != nil {
		r.kept.created = min(r.kept.created, released.kept.created)
	}
	isLifted := released != nil && released.fingerprint == b.fingerprint
	if isInDoubt := b.age*10 > b.ttl*9; isInDoubt && !isLifted {
		r.owner = b.owner[:min(len(b.owner), tokenBytesMax-len(forgottenSuffix))] + forgottenSuffix
		r.holdUntil, r.kept.isForgotten = m.now, true
	}
	r.deadline = r.kept.deadline(m.now)
	return r
}

func (m *MemoryStore) acquired(b memoryBegin) []any {
	if b.has["FENCE"] {
		return []any{"acquired", strconv.FormatInt(m.now, 10)}
	}
	return []any{"acquired"}
}
