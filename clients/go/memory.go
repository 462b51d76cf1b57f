package idemd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"
)

// MemoryStore is a [Store] for tests. It keeps records in the process, and only [MemoryStore.Advance] moves its clock.
// The zero value is an empty store. It loses no records, so it has no horizon.
type MemoryStore struct {
	// MaxRetention stands for the server's idem-max-ttl-ms. Zero means 7 days. Set it before the first call.
	MaxRetention time.Duration

	mu      sync.Mutex
	now     int64 // All times are Unix milliseconds.
	records map[string]*memoryRecord
}

// latestTime is the deadline of a kept record, and the limit for AGE.
const latestTime = 1<<48 - 1

type memoryRecord struct {
	fingerprint, owner, result string
	name, note                 string
	completed                  bool
	released                   bool        // The record was aborted, and only the next BEGIN sees it.
	deadline, holdUntil        int64       // holdUntil is 0 without a hold.
	kept                       *keptFields // It is nil without KEEP, and after COMPLETE.
}

type keptFields struct {
	ttl, created                           int64
	followsRelease, isForgotten, isSliding bool
}

// A sliding deadline is this many milliseconds later than it must be.
const slide = int64(time.Hour / time.Millisecond)

// deadline returns the deadline with which a BEGIN at now writes the record.
func (k *keptFields) deadline(now int64) int64 {
	switch {
	case k.isForgotten:
		return now + k.ttl
	case k.isSliding:
		return now + max(k.ttl, week.Milliseconds()) + slide
	}
	return latestTime
}

// Advance moves the clock by the whole milliseconds of d, which ends holds and retentions. It panics if d is negative.
// The context of running work follows the real clock, as with a paused worker.
// The age from [WithCreatedAt] does too, so pass an old time to test a forgotten operation.
func (m *MemoryStore) Advance(d time.Duration) {
	if d < 0 {
		panic("idemd: Advance needs a duration of 0 or more")
	}
	m.lock()
	defer m.mu.Unlock()
	m.now += d.Milliseconds()
	maps.DeleteFunc(m.records, func(_ string, r *memoryRecord) bool { return m.now >= r.deadline })
}

// Clear removes all records, so that the next test can use the same keys. It does not move the clock.
func (m *MemoryStore) Clear() {
	m.lock()
	defer m.mu.Unlock()
	clear(m.records)
}

// httpRecords returns the keys of HTTP requests, and whether each request is repeatable.
func (m *MemoryStore) httpRecords() map[string]bool {
	m.lock()
	defer m.mu.Unlock()
	isRepeatable := map[string]bool{}
	for key, r := range m.records {
		if isHTTPOwner(r.owner) {
			isRepeatable[key] = isRepeatableOwner(r.owner)
		}
	}
	return isRepeatable
}

// remove lets the package idemtest run a handler again. No command calls it, so a request cannot cause that.
func (m *MemoryStore) remove(key string) {
	m.lock()
	defer m.mu.Unlock()
	delete(m.records, key)
}

func (m *MemoryStore) lock() {
	m.mu.Lock()
	if m.records == nil {
		m.now, m.records = time.Now().UnixMilli(), map[string]*memoryRecord{}
	}
}

func (m *MemoryStore) shards(context.Context) ([]int64, error) { return []int64{0}, nil }

func (m *MemoryStore) isOneShard(_, _ int64) bool { return true }

func (m *MemoryStore) send(_ context.Context, c command) (any, error) {
	m.lock()
	defer m.mu.Unlock()
	reply, err := m.run(c.words)
	switch {
	case err != nil:
		return nil, &storeError{address: "memory", code: "ERR", sent: true, cause: fmt.Errorf("ERR %w", err)}
	case reply == true:
		return int64(1), nil
	case reply == false:
		return int64(0), nil
	}
	return reply, nil
}

var (
	// The least and the most words of each command.
	arities  = map[string][2]int{"BEGIN": {6, beginWordsMax}, "COMPLETE": {6, 6}, "ABORT": {5, 5}, "EXTEND": {7, 7}, "INSPECT": {3, 3}}
	errArity = errors.New("wrong number of arguments for IDEM")
)

func (m *MemoryStore) run(words []string) (any, error) {
	if len(words) >= 2 && words[0] == "IDEMSCAN" {
		return m.scan(words[2:])
	}
	if len(words) < 3 {
		return nil, errArity
	}
	key, action := words[1], strings.ToUpper(words[2])
	r := m.records[key]
	if r != nil && r.released {
		r = nil
	}
	switch arity, ok := arities[action]; {
	case !ok:
		return nil, errors.New("unknown action; expected BEGIN, COMPLETE, ABORT, EXTEND or INSPECT")
	case len(words) < arity[0] || len(words) > arity[1]:
		return nil, errArity
	case action == "INSPECT" && r == nil:
		return nil, nil
	case action == "INSPECT":
		return m.fields(r), nil
	}
	fingerprint, owner, args := words[3], words[4], words[5:]
	if min(len(fingerprint), len(owner)) < 1 || max(len(fingerprint), len(owner)) > tokenBytesMax {
		return nil, errors.New("fingerprint and owner must have 1 to 128 bytes")
	}
	isOwn := r != nil && r.fingerprint == fingerprint && r.owner == owner
	isPending := isOwn && !r.completed
	switch action {
	case "BEGIN":
		if len(key) > 4096 {
			return nil, errors.New("a new key must have at most 4096 bytes")
		}
		return m.begin(key, fingerprint, owner, args)
	case "EXTEND":
		return m.extend(r, isPending, strings.ToLower(args[0]), args[1])
	case "ABORT":
		if isPending {
			m.abort(key, r)
		}
		return isPending, nil
	}
	if len(args[0]) > resultBytesMax {
		return nil, fmt.Errorf("result must have at most %d bytes", resultBytesMax)
	}
	if isPending {
		if r.kept != nil {
			r.deadline = m.now + r.kept.ttl
		}
		r.completed, r.result, r.holdUntil, r.kept = true, args[0], 0, nil
		r.name, r.note = "", ""
	}
	return isOwn && r.result == args[0], nil
}

// abort leaves a released record if an earlier attempt may have run, so that the operation keeps its creation time.
func (m *MemoryStore) abort(key string, r *memoryRecord) {
	if r.kept != nil && (m.isAbandoned(r) || r.kept.followsRelease) {
		r.released, r.deadline = true, m.now+r.kept.ttl
	} else {
		delete(m.records, key)
	}
}

func (m *MemoryStore) extend(r *memoryRecord, isPending bool, kind, word string) (bool, error) {
	if kind != "hold" && kind != "ttl" {
		return false, errors.New("syntax error; expected HOLD hold_ms or TTL ttl_ms")
	}
	ms, err := parseTime(kind+"_ms", word, 1, m.ttlMax())
	switch end := m.now + ms; {
	case err != nil || !isPending:
		return false, err
	case kind == "ttl" && r.kept != nil:
	case kind == "ttl":
		r.deadline = max(r.deadline, end)
	case m.isAbandoned(r) || end > r.deadline:
		return false, nil
	case r.holdUntil != 0:
		r.holdUntil = max(r.holdUntil, end)
	}
	return true, nil
}

func (m *MemoryStore) fields(r *memoryRecord) []any {
	state := "pending"
	if r.completed {
		state = "completed"
	}
	fields := []any{"state", state, "fingerprint", r.fingerprint, "owner", r.owner,
		"deadline_ms", r.deadline, "ttl_ms", r.deadline - m.now, "result_bytes", int64(len(r.result))}
	if r.holdUntil != 0 {
		fields = append(fields, "hold_until_ms", r.holdUntil)
	}
	if r.kept != nil {
		fields = append(fields, "created_ms", r.kept.created)
	}
	if r.name != "" {
		fields = append(fields, "name", r.name)
	}
	if r.note != "" {
		fields = append(fields, "note", r.note)
	}
	return fields
}

func (m *MemoryStore) isAbandoned(r *memoryRecord) bool {
	return r.holdUntil != 0 && m.now >= r.holdUntil
}

func (m *MemoryStore) ttlMax() int64 { return cmp.Or(m.MaxRetention, week).Milliseconds() }

func parseTime(name, word string, least, most int64) (int64, error) {
	ms, _ := strconv.ParseInt(word, 10, 64)
	if ms < least || ms > most || strconv.FormatInt(ms, 10) != word {
		return 0, fmt.Errorf("value is not an integer or out of range: %s is %d to %d", name, least, most)
	}
	return ms, nil
}
