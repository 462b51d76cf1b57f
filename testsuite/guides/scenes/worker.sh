# docs/guides/worker.md: a development server, and the wait for the end of a hold. Other pages with a crashing worker use both too.
# shellcheck shell=bash

start() { TMPDIR=$PWD serve 7379 --dev; }

# end_hold KEY: replaces a pending record with one whose hold has ended.
end_hold() {
    local record
    mapfile -t record < <(redis-cli -p 7379 --raw IDEM "$1" INSPECT)
    [ "${record[1]}" = pending ] || return 1
    redis-cli -p 7379 DEL "$1"
    wait_until prints abandoned redis-cli -p 7379 IDEM "$1" BEGIN "${record[3]}" "${record[5]}" 604800000 HOLD 1 KEEP
}

a_minute_passes() { end_hold shop:charge:1002; }
