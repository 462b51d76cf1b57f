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
}

// requestFingerprint returns the stored fingerprint of the HTTP request that the record belongs to. It returns nil for other calls.
func (r *record) requestFingerprint() *string {
	switch {
	case !r.isHTTP:
		return nil
	case r.parent != nil:
		return r.parent.root.requestFingerprint()
	}
	return new(r.fingerprint)
}
