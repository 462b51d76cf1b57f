package idemd

import (
	"time"

	"idemd.example/idemd/internal/bridge"
)

// clockSkewMax is how far the clock that has set a creation time may be ahead of this process.
const clockSkewMax = time.Minute

// creationTime is the caller's time from [WithCreatedAt].
type creationTime struct{ time.Time }

// age reads the system clock, because the monotonic clock can stop while the machine is suspended.
// Each BEGIN asks again, because a call can wait for a long time.
func (c creationTime) age() time.Duration { return max(time.Since(c.Round(0)), 0) }

func (c creationTime) check() *Error {
	if c.Before(bridge.CreatedAtMin) || c.Round(0).After(time.Now().Add(clockSkewMax)) {
		return invalid("WithCreatedAt is %s, expected a time from 2001 to 60 s in the future; check the unit of a Unix time", c.Format(time.RFC3339))
	}
	return nil
}
