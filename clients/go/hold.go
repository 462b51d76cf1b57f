package idemd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// scope is the state that a running call shares with its steps. The loss of one hold is the loss of all, for good.
type scope struct {
	root   *claim
	cancel context.CancelCauseFunc
	steps  sync.WaitGroup

	mu           sync.Mutex
	holds        map[*hold]struct{}
	safeUntil    time.Time // No hold ends before this time.
	renewalEnd   time.Time
	lost         error
	failure      *Error // the error of the step that has ended the attempt
	returned     bool
	stepResolver Resolver[any]
	names        map[string]context.CancelCauseFunc // The value is nil after the step.
}

func newScope(root *claim, cancel context.CancelCauseFunc) *scope {
	return &scope{root: root, cancel: cancel, holds: map[*hold]struct{}{}, renewalEnd: root.start.Add(root.renewFor)}
}

type scopeKey struct{}

func scopeOf(ctx context.Context) *scope {
	s, _ := ctx.Value(scopeKey{}).(*scope)
	return s
}

type workContext struct {
	context.Context
	scope *scope
}

func (c *workContext) Value(key any) any {
	if key == (scopeKey{}) {
		return c.scope
	}
	return c.Context.Value(key)
}

// Err reads the clock, because timers are late after a pause of the process.
func (c *workContext) Err() error {
	if c.Context.Err() == nil {
		_ = c.scope.loss()
	}
	return c.Context.Err()
}

// loss returns the reason why the hold is lost, or nil. It signals the work if a hold has just ended.
func (s *scope) loss() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lossLocked()
}

// lossLocked rarely scans the holds. Each step calls it, so a scan in each call would take quadratic time.
func (s *scope) lossLocked() error {
	now := time.Now()
	if s.lost != nil || now.Before(s.safeUntil) || len(s.holds) == 0 {
		return s.lost
	}
	var first *hold
	for h := range s.holds {
		if first == nil || h.lossAt.Before(first.lossAt) {
			first = h
		}
	}
	if s.safeUntil = first.lossAt; !now.Before(first.lossAt) {
		s.loseLocked(cmp.Or(first.renewalError, errors.New("the work took too long; raise WithHold or WithRenewFor")))
	}
	return s.lost
}

func (s *scope) loseLocked(reason error) {
	if s.lost != nil {
		return
	}
	s.lost = reason
	s.cancel(ErrHoldLost)
	// The context of a step need not inherit the cancellation.
	for _, cancel := range s.names {
		if cancel != nil {
			cancel(ErrHoldLost)
		}
	}
}

// hold watches and renews the hold of one record. It needs no goroutine before the first EXTEND.
type hold struct {
	scope       *scope
	claim       *claim
	timer       *time.Timer
	stopRenewal func()

	// scope.mu guards these fields.
	lossAt       time.Time
	renewalError error
}

// usableHold is shorter than a renewed hold, so that the signal precedes the server's first "abandoned".
func (s *settings) usableHold() time.Duration {
	if s.renewFor > 0 {
		return s.hold - s.hold/20
	}
	return s.hold
}

func (s *scope) startHold(c *claim) *hold {
	h := &hold{scope: s, claim: c, lossAt: c.start.Add(c.usableHold())}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds[h] = struct{}{}
	if h.lossAt.Before(s.safeUntil) {
		s.safeUntil = h.lossAt
	}
	h.timer = time.AfterFunc(time.Until(h.lossAt), func() { _ = s.loss() })
	if c.renewFor > 0 {
		ctx, cancel := context.WithCancel(c.settler.ctx)
		done := make(chan struct{})
		first := time.AfterFunc(time.Until(c.start.Add(c.hold/3)), func() {
			defer close(done)
			c.settler.runUnlessClosed(func() { h.renew(ctx) })
		})
		h.stopRenewal = func() {
			cancel()
			if !first.Stop() {
				<-done
			}
		}
	}
	return h
}

// end returns when no further EXTEND can be sent.
func (h *hold) end() {
	if h.stopRenewal != nil {
		h.stopRenewal()
	}
	h.timer.Stop()
	h.scope.mu.Lock()
	defer h.scope.mu.Unlock()
	delete(h.scope.holds, h)
}

func (h *hold) renew(ctx context.Context) {
	c := h.claim
	extend := c.command("EXTEND", "HOLD", milliseconds(c.hold))
	extend.isWanted = h.scope.mayRenew
	for failures := 0; ctx.Err() == nil && h.scope.mayRenew(); {
		start := time.Now()
		extended, err := sendForBool(ctx, c.settler.store, extend)
		h.update(start, extended, err)
		switch {
		case isFinal(err):
			c.settler.warn("EXTEND failed, so the hold is no longer renewed", err)
			return
		case err != nil:
			sleep(ctx, backoff(failures))
			failures++
		default:
			sleep(ctx, time.Until(start.Add(c.hold/3)))
			failures = 0
		}
	}
}

// update applies the reply to an EXTEND that was sent at start.
func (h *hold) update(start time.Time, extended bool, err error) {
	s := h.scope
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.lossLocked() != nil:
	case err != nil:
		h.renewalError = fmt.Errorf("EXTEND failed: %w", err)
		if isFinal(err) && h.claim == s.root {
			s.renewalEnd = start
		}
	case extended:
		h.lossAt, h.renewalError = start.Add(h.claim.usableHold()), nil
		h.timer.Reset(time.Until(h.lossAt))
	default:
		s.loseLocked(errors.New("the server refused EXTEND: the record was deleted or resolved, or its hold has ended"))
	}
}

func (s *scope) mayRenew() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lossLocked() == nil && time.Now().Before(s.renewalEnd)
}
