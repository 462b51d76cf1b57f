# The scenes of docs/guides/restore.md.
# shellcheck shell=bash

disk_is_lost() {
    serve 6379 --dir /var/lib/idemd.old
    pay_orders 1001 1100
    back_up
    pay_orders 1101 1102
    stop_servers
}

database_is_flushed() {
    redis-cli FLUSHALL
    stop_servers
    rm -r /var/lib/idemd.old
    mv /var/lib/idemd /var/lib/idemd.old
}

shard_is_restored() {
    rm -r /var/backups/idemd
    serve 7001 --dir living --shard yes
    serve 6379 --dir lost --shard yes
    lost=$!
    idemctl shards create 127.0.0.1:7001 127.0.0.1:6379
    back_up
    kill $lost
    wait $lost
    walctl restore /var/backups/idemd/payments --into restored
    serve 7003 --dir restored --shard yes
}
