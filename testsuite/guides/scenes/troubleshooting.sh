# docs/guides/troubleshooting.md: a server stores a record on Friday, and the page starts it on Monday.
# shellcheck shell=bash
idemd() { FAKETIME_DONT_FAKE_MONOTONIC=1 TZ=UTC faketime -f "@$now" "$(type -P idemd)" "$@"; }

the_weekend_passes() {
    now="2027-01-29 17:00:00"
    serve 6379 --dir /var/lib/idemd --auto-init yes
    redis-cli IDEM order:1001 BEGIN sha256:9f86d081 7c4a8d09 604800000
    redis-cli SHUTDOWN
    wait
    # The machine is off meanwhile, so the server cannot measure its downtime.
    cat /proc/sys/kernel/random/uuid >boot_id
    mount --bind boot_id /proc/sys/kernel/random/boot_id
    now="2027-02-01 09:00:00"
}
