# docs/guides/monitoring.md: waits for the pair, and kills its replica.
# shellcheck shell=bash
the_replica_follows() {
    replica=$!
    wait_until curl -f 127.0.0.1:9380/readyz
    idemctl status 127.0.0.1:7379,127.0.0.1:7380 --wait
}

the_replica_dies() {
    kill -9 "$replica"
    wait_until prints connected_slaves:0 redis-cli -p 7379 INFO replication
}

the_replica_returns() {
    idemd --dir b --port 7380 --metrics-port 9380 --replicaof 127.0.0.1:7379 2>b.log &
    idemctl status 127.0.0.1:7379,127.0.0.1:7380 --wait
}
