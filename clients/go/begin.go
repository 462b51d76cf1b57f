package idemd

import (
	"context"
	"errors"
	"strconv"
	"time"
)

// claim is one owner token for a record.
type claim struct {
	*record
	fingerprint string // The record's fingerprint can change during a migration.
	owner       string
	start       time.Time // The local hold starts before the server's hold.
	deadline    time.Time // The local deadline ends after the server's deadline. It does not apply to a kept record.
	begins      int
	unanswered  bool // A BEGIN with this token may still arrive.
	fence       int64
	onAborted   func() // If set, it runs when the server accepts an ABORT with this token.
}

type beginReply struct {
	state     string
	grant     *claim  // for "acquired"
	result    string  // for "completed"
	abandoned Attempt // for "abandoned"
}

func (r *record) newClaim(owner string) *claim {
	return &claim{record: r, fingerprint: r.fingerprint, owner: owner}
}

func (c *claim) command(action string, args ...string) command {
	words := append(make([]string, 0, 5+len(args)), "IDEM", c.key, action, c.fingerprint, c.owner)
	return command{words: append(words, args...)}
}

// begin calls ask again while the record is pending and the caller wants to wait.
func (r *record) begin(ctx context.Context, ask func(context.Context) (beginReply, error)) (beginReply, *Error) {
	waitEnd := time.Now().Add(r.wait)
	for pauses := 0; ; pauses++ {
		reply, err := ask(ctx)
		if err != nil {
			return reply, fail(ErrStore, err)
		}
		if reply.state != "pending" || !time.Now().Before(waitEnd) {
			return reply, nil
		}
		sleep(ctx, min(backoff(pauses), time.Until(waitEnd)))
	}
}

func (r *record) ask(ctx context.Context) (beginReply, error) {
	unconfirmed, err := r.confirmer.admit(r.key)
	if err != nil {
		return beginReply{}, err
	}
	retryEnd := time.Now().Add(r.retryFor)
	reply, err := r.beginWithNewToken(ctx, retryEnd)
	if err != nil || len(unconfirmed) == 0 || reply.state == "acquired" || reply.state == "completed" {
		return reply, err
	}
	// An unconfirmed command of this executor may block the key. No resolver may overrule that command.
	for _, job := range unconfirmed {
		if _, err := r.confirmer.try(ctx, job); err != nil {
			if reply.state == "abandoned" {
				reply = beginReply{state: "pending"}
			}
			return reply, nil
		}
	}
	return r.beginWithNewToken(ctx, retryEnd)
}

func (r *record) beginWithNewToken(ctx context.Context, retryEnd time.Time) (beginReply, error) {
	for {
		c := r.newClaim(r.newOwner())
		reply, err := c.beginUntilAnswered(ctx, retryEnd)
		now := time.Now()
		c.deadline = now.Add(r.retention)
		// The other half must outlast the provider's handling of a request, in case this worker dies before it renews the hold.
		if reply.grant != nil && now.Sub(c.start) < r.hold/2 {
			return reply, nil
		}
		if reply.grant == nil && reply.abandoned.Owner != c.owner {
			if c.unanswered && !c.isTakeover {
				r.confirmer.start(c.abortJob(), errNotTried)
			}
			return reply, err
		}
		// The grant is too late. Another worker may already have resolved the record.
		if answered := c.abort(); !answered || c.begins == 1 || time.Now().After(retryEnd) {
			return beginReply{}, errors.New("the reply to BEGIN arrived too late, with less than half of the hold left")
		}
	}
}

// beginWordsMax is the length of a BEGIN with all options.
const beginWordsMax = 20

func (c *claim) beginCommand(note string) command {
	words := append(make([]string, 0, beginWordsMax),
		"IDEM", c.key, "BEGIN", c.fingerprint, c.owner, milliseconds(c.retention), "HOLD", milliseconds(c.hold))
	if c.keepUnresolved {
		words = append(words, "KEEP")
	}
	if c.isSliding {
		words = append(words, "SLIDING")
	}
	if c.createdAt != nil {
		words = append(words, "AGE", milliseconds(c.createdAt.age()))
	}
	if c.isTakeover {
		words = append(words, "REPEAT", milliseconds(c.repeatFor))
	}
	if c.retryFor > 0 {
		words = append(words, "RETRYABLE")
	}
	if c.wantsFence {
		words = append(words, "FENCE")
	}
	// Even an empty name is sent, so that an older server refuses every call alike.
	words = append(words, "NAME", c.name)
	if note != "" {
		words = append(words, "NOTE", note)
	}
	return command{words: words, needsFreshConnection: true}
}

func (c *claim) beginUntilAnswered(ctx context.Context, retryEnd time.Time) (beginReply, error) {
	note := c.storedNote(ctx)
	var raw any
	err := retry(ctx, retryEnd, func() (err error) {
		if !c.unanswered {
			c.start = time.Now()
		}
		c.begins++
		raw, err = c.confirmer.sendWatched(ctx, c.beginCommand(note))
		c.unanswered = c.unanswered || err != nil && mayHaveRun(err)
		return err
	})
	if err != nil {
		return beginReply{}, err
	}
	return c.parseBegin(raw)
}

// parseBegin ignores further elements at the end of the reply, which a later server may add.
func (c *claim) parseBegin(raw any) (beginReply, error) {
	items, _ := raw.([]any)
	reply := beginReply{state: item[string](raw, 0)}
	length := 1
	var err error
	switch reply.state {
	case "pending", "conflict":
	case "completed":
		length, reply.result = 2, item[string](raw, 1)
	case "acquired":
		reply.grant = c
		if c.wantsFence {
			c.fence, err = strconv.ParseInt(item[string](raw, 1), 10, 64)
		}
	case "abandoned":
		var since int64
		since, err = strconv.ParseInt(item[string](raw, 2), 10, 64)
		length = 3
		reply.abandoned = Attempt{Key: c.callKey, Owner: item[string](raw, 1), Since: time.UnixMilli(since), prefix: c.prefix}
		reply.abandoned.requestFingerprint = c.requestFingerprint()
		reply.abandoned.Forgotten = isForgottenOwner(reply.abandoned.Owner)
	default:
		err = errUnexpectedReply
	}
	if err != nil || len(items) < length {
		c.unanswered = true
		return beginReply{}, errUnexpectedReply
	}
	return reply, nil
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// backoff grows from 10 to 250 ms.
func backoff(pauses int) time.Duration {
	return min(10*time.Millisecond<<min(pauses, 5), 250*time.Millisecond)
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
