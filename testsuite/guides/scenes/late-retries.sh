# docs/guides/late-retries.md: waits for the end of the first hold after the horizon. Moving the horizon back would change its cause.
# shellcheck shell=bash

horizon_is_older_than() { (($(redis-cli -p 7379 HORIZON) > $1)); }

# One scene may take at most a minute.
half_a_minute_passes() { wait_until horizon_is_older_than 30000; }
a_minute_passes() { wait_until horizon_is_older_than 61000; }
