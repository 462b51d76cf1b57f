# The scenes of the repository's README.md. testsuite/harness/src/process/tear.rs explains how a limit on files tears a write.
# shellcheck shell=bash

the_replica_has_connected() { idemctl status 127.0.0.1:7379,127.0.0.1:7380 --wait; }

is_idle() { walctl dump primary --frames | tail -n 1 | grep -q -e '-- proof'; }

# The limit would also fail the writes that prepare the next segments.
has_its_spares() { [ "$(find primary/wal -name 'spare-*' -size +65535k | wc -l)" -ge 2 ]; }

the_primary_dies_in_a_write() {
    local pid offset
    pid=$(jobs -p %1)
    redis-cli -p 7379 IDEM order:4712 BEGIN sha256:60e1 77aa01 86400000
    wait_until is_idle
    wait_until has_its_spares
    offset=$(walctl verify primary --json | grep -oP '"used_bytes":\K\d+')
    prlimit --pid "$pid" --fsize=$((offset + 80))
    redis-cli -p 7379 IDEM order:4712 COMPLETE sha256:60e1 77aa01 "receipt 43" >/dev/null 2>&1 &
    wait_until grep -q 'the log cannot be written' primary.log
    kill -9 "$pid"
    wait "$pid" $! || true
}
