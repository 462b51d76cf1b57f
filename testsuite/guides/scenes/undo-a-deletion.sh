# The scenes of docs/guides/undo-a-deletion.md.
# shellcheck shell=bash

script_deletes_orders() {
    serve 6379 --dir /var/lib/idemd
    ln -s 6379.log idemd.log
    pay_orders 1001 1100
    stands_for 2027-01-04T04:26:00Z "$(date -u +%FT%TZ -d '1 second ago')"
    redis-cli DEL order:{1001..1020}
    wait_until grep 'destroyed.*order:1020' idemd.log
}

# The page shows one order. This fails unless a retry of every order gets its own receipt.
all_orders_replay() {
    diff <(printf 'IDEM order:%s BEGIN sha256:9f86d081 e5f1a2c3 86400000\n' {1001..1100} | redis-cli) \
        <(printf 'completed\nreceipt %s\n' {1001..1100})
}

a_backup_is_restored() {
    stop_servers
    rm -r /var/lib/idemd
    serve 6379 --dir /var/lib/idemd.old
    pay_orders 1001 1100
    back_up
    pay_orders 1101 1102
    stop_servers
    walctl restore /var/backups/idemd/payments --into /var/lib/idemd
    serve 6379 --dir /var/lib/idemd
}
