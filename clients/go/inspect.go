package idemd

import (
	"context"
	"slices"
	"time"
)

// inspection has the fields of INSPECT or IDEMSCAN that the executor needs. It is the zero value if the key has no record.
type inspection struct {
	key                          string // Only IDEMSCAN has it.
	state, fingerprint, owner    string
	name, note, traceID          string
	readAt, createdAt, holdUntil time.Time // on the server's clock
}

func (r *record) inspectCommand() command { return newCommand("IDEM", r.key, "INSPECT") }

func (r *record) inspect(ctx context.Context, end time.Time) (inspection, error) {
	reply, err := r.confirmer.store.send(ctx, r.inspectCommand().until(end))
	if err != nil {
		return inspection{}, err
	}
	return parseInspection(reply)
}

func parseInspection(reply any) (found inspection, _ error) {
	if reply == nil {
		return found, nil
	}
	fields, _ := reply.([]any)
	var deadline, ttl int64
	for pair := range slices.Chunk(fields, 2) {
		text, number := item[string](pair, 1), item[int64](pair, 1)
		switch item[string](pair, 0) {
		case "key":
			found.key = text
		case "state":
			found.state = text
		case "fingerprint":
			found.fingerprint = text
		case "owner":
			found.owner = text
		case "name":
			found.name = text
		case "note":
			found.traceID, found.note = splitNote(text)
		case "deadline_ms":
			deadline = number
		case "ttl_ms":
			ttl = number
		case "created_ms":
			found.createdAt = time.UnixMilli(number)
		case "hold_until_ms":
			found.holdUntil = time.UnixMilli(number)
		}
	}
	if found.state == "" || found.owner == "" {
		return inspection{}, errUnexpectedReply
	}
	found.readAt = time.UnixMilli(deadline - ttl)
	return found, nil
}

// isSuperseded reports whether another owner has the record, after the server has refused this claim's COMPLETE.
// The work has run, so the caller's context does not end the question.
func (c *claim) isSuperseded() bool {
	ctx, end := c.confirmer.ctx, time.Now().Add(c.confirmFor)
	for failures := 0; ; failures++ {
		found, err := c.inspect(ctx, end)
		if err == nil {
			return found.owner != "" && found.owner != c.owner
		}
		if !isFinal(err) {
			sleep(ctx, min(backoff(failures), time.Until(end)))
		}
		if isFinal(err) || ctx.Err() != nil || !time.Now().Before(end) {
			c.confirmer.warn("INSPECT failed after a refused COMPLETE, so it is unknown whether another attempt has run the work too", err)
			return false
		}
	}
}
