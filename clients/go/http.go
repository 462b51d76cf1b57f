package idemd

import (
	"context"

	"idemd.example/idemd/internal/bridge"
)

func init() {
	bridge.ForHTTP = executorOption(func(s *settings) { s.isHTTP = true })
	bridge.Sliding = executorOption(func(s *settings) { s.isSliding = true })
	bridge.OnResolved = func(report func()) any { return callOption(func(s *settings) { s.onResolved = report }) }
	bridge.DeriveOf = func(ctx context.Context) bridge.Derive {
		c := claimOf(ctx)
		return Attempt{Key: c.callKey, prefix: c.prefix, requestFingerprint: c.requestFingerprint()}.Derive
	}
	bridge.IsTakeover = func(ctx context.Context) bool { return claimOf(ctx).isTakeover }
	bridge.HasNoEffect = hasNoEffect
	bridge.HTTPRecords = func(store any) map[string]bool { return store.(*MemoryStore).httpRecords() }
	bridge.RemoveRecord = func(store any, key string) { store.(*MemoryStore).remove(key) }
}

// requestFingerprint returns the stored fingerprint of the HTTP request that the record belongs to. It returns nil for other calls.
func (r *record) requestFingerprint() *string {
	if !r.isHTTP {
		return nil
	}
	return new(r.fingerprint)
}
