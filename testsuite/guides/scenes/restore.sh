# The scenes of docs/guides/restore.md.
# shellcheck shell=bash

all_disks_are_lost() {
    cluster_with_a_backup
    SERVER_HOST=10.0.0.1 pay_orders 1101 1102
    stop_servers KILL
    rm -r node1 node2 node3
}
