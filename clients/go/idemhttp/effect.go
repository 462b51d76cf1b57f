package idemhttp

import (
	"context"
	"errors"
	"net/http"
	"path"
	"slices"
	"sync/atomic"

	"idemd.example/idemd"
)

// Effect keeps a response from being stored. The client still gets that response.
type Effect uint32

const (
	// EffectNone says that the request certainly had no effect. The middleware frees the key, so a retry runs.
	EffectNone Effect = 1 << iota
	// EffectUnknown leaves the record pending, for example after a provider's timeout. It overrules EffectNone.
	// After the hold, [Config.Resolve] or an operator decides.
	EffectUnknown
)

type effectKey struct{}

var errUnknownEffect = errors.New("the handler's effect is unknown")

// SetEffect reports the effect of the covered request that ctx belongs to. For another context, it does nothing.
func SetEffect(ctx context.Context, effect Effect) {
	if effects, ok := ctx.Value(effectKey{}).(*atomic.Uint32); ok {
		effects.Or(uint32(effect))
	}
}

// checkEffect returns nil if the handler's response is to be stored.
func (x *exchange) checkEffect(effects Effect) error {
	switch {
	case effects&EffectUnknown != 0:
		return errUnknownEffect
	case effects == EffectNone || slices.Contains(x.config.ReleaseStatuses, x.first.status) || x.correctsPath():
		return idemd.NoEffect(errors.New("the response releases the key"))
	}
	return nil
}

// correctsPath finds a router's redirect to another spelling of the path. The key belongs to the request that follows it.
func (x *exchange) correctsPath() bool {
	if x.first.status != http.StatusTemporaryRedirect && x.first.status != http.StatusPermanentRedirect {
		return false
	}
	from := x.r.URL
	to, err := from.Parse(x.first.header.Get("Location"))
	return err == nil && to.Host == from.Host && to.Path != from.Path && path.Clean(to.Path) == path.Clean(from.Path)
}
