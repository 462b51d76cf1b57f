# docs/guides/long-operations.md: the server of worker.md, and the wait for the end of the mail's hold.
# shellcheck shell=bash source-path=SCRIPTDIR
source "${BASH_SOURCE[0]%/*}/worker.sh"

a_minute_passes() { end_hold payments:receipt:1002; }
