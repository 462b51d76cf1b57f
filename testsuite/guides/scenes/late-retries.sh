# docs/guides/late-retries.md: moves the horizon back, so that the test need not wait for the first hold after it.
# shellcheck shell=bash
a_minute_passes() { redis-cli -p 7379 HORIZON SET 61000; }
