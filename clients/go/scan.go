package idemd

import (
	"context"
	"iter"
	"strings"
	"time"
)

// The server accepts a pattern of 1024 bytes, and escapes can double a prefix.
const patternPrefixBytesMax = 511

var escapeGlob = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`)

// scanAbandoned yields the abandoned records with the prefix and the name of r, from one shard after the other. An error ends it.
func (r *record) scanAbandoned(ctx context.Context) iter.Seq2[inspection, error] {
	return func(yield func(inspection, error) bool) {
		slots, err := r.findShards(ctx)
		if err != nil {
			yield(inspection{}, err)
			return
		}
		for _, slot := range slots {
			for cursor, isDone := "0", false; !isDone; isDone = cursor == "0" {
				var page []inspection
				if page, cursor, err = r.readPage(ctx, slot, cursor); err != nil {
					yield(inspection{}, err)
					return
				}
				for _, found := range page {
					if !yield(found, nil) {
						return
					}
				}
			}
		}
	}
}

func (r *record) findShards(ctx context.Context) (slots []int64, _ error) {
	err := retry(ctx, time.Now().Add(r.retryFor), func() (err error) {
		if slots, err = r.confirmer.store.shards(ctx); err != nil {
			r.confirmer.logOutage(ctx, 0, err)
		}
		return err
	})
	return slots, err
}

// readPage can repeat a step on another server process, because that process begins the scan again.
func (r *record) readPage(ctx context.Context, slot int64, cursor string) (page []inspection, next string, _ error) {
	if !r.confirmer.enter(claimOf(ctx) != nil) {
		return nil, "", errClosed
	}
	defer r.confirmer.leave()

	pattern := escapeGlob.Replace(r.prefix[:min(len(r.prefix), patternPrefixBytesMax)]) + "*"
	scan := newCommand("IDEMSCAN", cursor, "MATCH", pattern, "NAME", r.name, "COUNT", "1000", "ABANDONED")
	scan.scannedSlot = slot
	reply, err := r.read(ctx, scan)
	if err != nil {
		return nil, "", err
	}
	if next = item[string](reply, 0); next == "" {
		return nil, "", errUnexpectedReply
	}
	for _, fields := range item[[]any](reply, 1) {
		found, err := parseInspection(fields)
		if err != nil {
			return nil, "", err
		}
		if strings.HasPrefix(found.key, r.prefix) {
			page = append(page, found)
		}
	}
	return page, next, nil
}
