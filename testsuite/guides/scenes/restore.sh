# The scenes of docs/guides/restore.md.
# shellcheck shell=bash

# pay FIRST LAST: workers charge these orders, and store their receipts.
pay() {
    for order in $(seq "$1" "$2"); do
        echo "IDEM order:$order BEGIN sha256:9f86d081 7c4a8d09 86400000"
        echo "IDEM order:$order COMPLETE sha256:9f86d081 7c4a8d09 'receipt $order'"
    done | redis-cli --pipe
}

# Copies the whole log of the server on port 6379 into the backup.
back_up() {
    mkdir -p /var/backups/idemd/payments
    end=$(redis-cli INFO | awk -F: '$1 == "wal_lsn" { print $2 + 0 }')
    walctl fetch 127.0.0.1:6379 --into /var/backups/idemd/payments/current --until-lsn "$end"
}

stop_servers() {
    jobs -p | xargs kill
    wait
}

disk_is_lost() {
    serve 6379 --dir /var/lib/idemd.old
    pay 1001 1100
    back_up
    pay 1101 1102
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
    serve 7001 --dir living --cluster-enabled yes
    serve 6379 --dir lost --cluster-enabled yes
    lost=$!
    idemctl shards create 127.0.0.1:7001 127.0.0.1:6379
    back_up
    kill $lost
    wait $lost
    walctl restore /var/backups/idemd/payments --into restored
    serve 7003 --dir restored --cluster-enabled yes
}
