package idemd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Store keeps the records. It is a [*RedisStore], or a [*MemoryStore] in tests. Executors can share a store.
type Store interface {
	// send runs a command at most once. A reply is a string, an int64, nil, or a []any of replies.
	send(context.Context, command) (any, error)
	// shards returns one slot of each shard. A server or a cluster is one shard.
	shards(context.Context) ([]int64, error)
	// isOneShard reports whether two slots have the same primary.
	isOneShard(a, b int64) bool
}

type command struct {
	words    []string
	isWanted func() bool // If set, it can withdraw the command after a slow connect.
	end      time.Time   // If set, the store stops waiting at this time.
	// A command that is not repeated after a failure must avoid a connection that a relay may have forgotten.
	needsFreshConnection bool
	scannedSlot          int64 // IDEMSCAN has no key, and goes to the primary of this slot.
}

func (c command) until(end time.Time) command {
	c.end = end
	return c
}

func newCommand(words ...string) command { return command{words: words} }

func (c command) isScan() bool { return c.words[0] == "IDEMSCAN" }
func (c command) key() string  { return c.words[1] }

func (c command) action() string {
	if c.isScan() {
		return "IDEMSCAN"
	}
	return c.words[2]
}

func (c command) slot() int64 {
	if c.isScan() {
		return c.scannedSlot
	}
	return slotOf(c.key())
}

var (
	errClosed          = errors.New("the executor or its store is closed")
	errUnexpectedReply = errors.New("unexpected reply; check that the server is idemd")
)

func sendForBool(ctx context.Context, store Store, c command) (bool, error) {
	reply, err := store.send(ctx, c)
	if err == nil && reply != int64(0) && reply != int64(1) {
		err = errUnexpectedReply
	}
	return reply == int64(1), err
}

// item returns an element of an array reply. It returns the zero value if the reply has another form.
func item[T any](reply any, index int) (value T) {
	if items, _ := reply.([]any); index < len(items) {
		value, _ = items[index].(T)
	}
	return value
}

// storeError says how far a failed command got. With any other error, the command was not sent.
type storeError struct {
	address string
	code    string // the first word of the server's error reply, if any
	sent    bool   // If false, the error belongs to the login or to the search for the primary.
	cause   error
}

var advice = map[string]string{
	"NOTLS":    "; use rediss://",
	"NOPERM":   "; give the user +idem, +idemscan for a sweep, and a key pattern that matches the prefix, which for HTTP is idem:http: by default",
	"READONLY": "; unless a failover is running, use the primary's address or OpenCluster",
	"MOVED":    "; unless slots are moving, use OpenShards",
}

func (e *storeError) Error() string {
	return fmt.Sprintf("%v (store: %s)%s", e.cause, e.address, advice[e.code])
}

func (e *storeError) Unwrap() error { return e.cause }

// addressOf returns the address of the node that has failed, or else the configured addresses.
func addressOf(store Store, err error) string {
	if failure, ok := errors.AsType[*storeError](err); ok {
		return failure.address
	}
	if redis, ok := store.(*RedisStore); ok {
		return strings.Join(redis.seeds, ", ")
	}
	return "memory"
}

// explainOlderServer recognizes a server that does not know the option NAME.
func explainOlderServer(c command, err error) error {
	failure, ok := errors.AsType[*storeError](err)
	if !ok || !failure.sent || c.action() != "BEGIN" && !c.isScan() {
		return err
	}
	if text := failure.cause.Error(); strings.HasPrefix(text, "ERR syntax error") || strings.HasPrefix(text, "ERR wrong number of arguments") {
		return fmt.Errorf("the server is older than this library; upgrade the idemd servers first: %w", err)
	}
	return err
}

func classify(err error) (code string, sent bool) {
	if e, ok := errors.AsType[*storeError](err); ok {
		return e.code, e.sent
	}
	return "", false
}

// After these codes, another node may be the primary. The empty code means no reply.
var failoverCodes = []string{"", "READONLY", "NOREPLICAS", "LOADING", "CLUSTERDOWN", "MASTERDOWN", "MOVED"}

func mayHaveRun(err error) bool {
	code, sent := classify(err)
	return sent && code == ""
}

func needsReconnect(err error) bool {
	code, sent := classify(err)
	return err != nil && (!sent || code == "NOAUTH" || slices.Contains(failoverCodes, code))
}

// isOutage reports whether a repeat of BEGIN or of a read can succeed after a restart or a failover.
func isOutage(err error) bool {
	code, _ := classify(err)
	return !errors.Is(err, errClosed) && (code == "MISCONF" || slices.Contains(failoverCodes, code))
}

// isFinal reports whether a repeat of COMPLETE, ABORT or EXTEND would fail too.
func isFinal(err error) bool { return errors.Is(err, errClosed) || isRejected(err) }

// isRejected reports whether the server would refuse the command of any other process too.
func isRejected(err error) bool {
	code, sent := classify(err)
	return sent && !errors.Is(err, errClosed) && !needsReconnect(err) && code != "MISCONF" && code != "OOM" && code != "IOERR"
}
