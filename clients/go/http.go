package idemd

import (
	"context"

	"idemd.example/idemd/internal/bridge"
)

func init() {
	bridge.ForHTTP = executorOption(func(s *settings) { s.isHTTP = true })
	bridge.DeriveOf = func(ctx context.Context) bridge.Derive {
		root := scopeOf(ctx).root
		return Attempt{Key: root.callKey, prefix: root.prefix, requestFingerprint: root.requestFingerprint()}.Derive
	}
	bridge.IsTakeover = func(ctx context.Context) bool { return scopeOf(ctx).root.isTakeover }
}

// requestFingerprint returns the stored fingerprint of the HTTP request that the record belongs to. It returns nil for other calls.
func (r *record) requestFingerprint() *string {
	if !r.isHTTP {
		return nil
	}
	return new(r.fingerprint)
}
