package idemd

import (
	"time"

	"idemd.example/idemd/internal/bridge"
)

// clockSkewMax is how far the clock that has set a creation time may be ahead of this process.
const clockSkewMax = time.Minute

// ageSource tells the present age of an operation. Each BEGIN asks again, because a call can wait for a long time.
type ageSource interface{ milliseconds() int64 }

// creationTime is the caller's time from [WithCreatedAt].
type creationTime struct{ time.Time }

// milliseconds reads the system clock, because the monotonic clock can stop while the machine is suspended.
func (c creationTime) milliseconds() int64 {
	return max(time.Since(c.Round(0)).Milliseconds(), 0)
}

func (c creationTime) check() *Error {
	if c.Before(bridge.CreatedAtMin) || c.Round(0).After(time.Now().Add(clockSkewMax)) {
		return invalid("WithCreatedAt is %s, expected a time from 2001 to 60 s in the future; check the unit of a Unix time", c.Format(time.RFC3339))
	}
	return nil
}

// grantedAge is the age that the server has reported with "acquired".
type grantedAge struct {
	reportedMilliseconds int64
	arrival              time.Time
}

// milliseconds counts from the reply's arrival and rounds down, so it never overstates the age.
// Otherwise a step of an operation that was created just after the server's horizon would be in doubt.
func (g grantedAge) milliseconds() int64 {
	return g.reportedMilliseconds + time.Since(g.arrival).Milliseconds()
}
