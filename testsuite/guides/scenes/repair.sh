# The scenes of docs/guides/repair.md.
# shellcheck shell=bash

disk_damages_a_record() {
    serve_new 6379 /var/lib/idemd
    pay_orders 1001 1100
    back_up
    stop_servers
    segment=/var/lib/idemd/wal/00000000000000000000.wal
    offset=$(grep -abo 'receipt 1001' $segment | cut -d: -f1)
    printf XXXX | dd of=$segment bs=1 seek="$offset" conv=notrunc
}

two_nodes_lose_their_disks() {
    stop_servers
    rm -r /var/lib/idemd /var/backups/idemd
    cluster=(--cluster-nodes "127.0.0.1:6379,127.0.0.1:6380,127.0.0.1:6381" --member-timeout-ms 20000 --failover-timeout-ms 30000 --member-lag-ms 0)
    serve_new 6379 /var/lib/idemd "${cluster[@]}"
    serve 6380 --dir second "${cluster[@]}"
    serve 6381 --dir third "${cluster[@]}"
    idemctl status 127.0.0.1:6379 --wait
    pay_orders 1001 1100
    back_up
    stop_servers KILL
}
