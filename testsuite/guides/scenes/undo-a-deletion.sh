# The scenes of docs/guides/undo-a-deletion.md.
# shellcheck shell=bash

script_deletes_orders() {
    serve_new 6379 /var/lib/idemd
    ln -s 6379.log idemd.log
    pay_orders 1001 1100
    stands_for 2027-01-04T04:26:00Z "$(date -u +%FT%TZ -d '1 second ago')"
    redis-cli DEL order:{1001..1020}
    wait_until grep 'destroyed.*order:1020' idemd.log
}

# The page shows only one order.
all_orders_replay() { orders_replay 1001 1100; }

a_backup_is_restored() {
    stop_servers
    rm -r /var/lib/idemd
    serve_new 6379 /var/lib/idemd.old
    pay_orders 1001 1100
    back_up
    pay_orders 1101 1102
    stop_servers
    walctl restore /var/backups/idemd/payments --into /var/lib/idemd
    serve 6379 --dir /var/lib/idemd
}

database_is_flushed() {
    stop_servers
    rm -r /var/lib/idemd /var/lib/idemd.old /var/backups/idemd
    serve_new 6379 /var/lib/idemd
    pay_orders 1001 1100
    redis-cli FLUSHALL
    pay_orders 1101 1102
    back_up
    stop_servers
    mv /var/lib/idemd /var/lib/idemd.old
}

the_moment_before_the_flush_is_restored() {
    local refusal
    refusal=$(walctl merge /var/lib/idemd.old --to 127.0.0.1:6379 2>&1 || true)
    [[ $refusal =~ the\ lsn\ ([0-9]+) ]]
    walctl restore /var/backups/idemd/payments --into /var/lib/idemd --to-lsn "${BASH_REMATCH[1]}" --yes
    serve 6379 --dir /var/lib/idemd
}

flushed_and_later_orders_replay() { orders_replay 1001 1102; }
