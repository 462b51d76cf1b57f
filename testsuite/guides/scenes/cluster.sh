# The scenes of docs/guides/cluster.md.
# shellcheck shell=bash

# A loaded machine can stall a node for seconds, which must not cause a failover that the page does not show.
idemd() { exec idemd "$@" --member-timeout-ms 20000 --failover-timeout-ms 30000 --member-lag-ms 0; }

# Either replica can win the election, and the page shows one of them.
node_3_has_won() {
    wait_until idemctl failover 127.0.0.1:7002 --to 127.0.0.1:7003
    wait_until prints "Cluster idem: degraded" idemctl status 127.0.0.1:7002
    while prints syncing idemctl status 127.0.0.1:7002; do sleep 0.05; done
}

all_nodes_are_healthy() { idemctl status 127.0.0.1:7001 --wait; }
