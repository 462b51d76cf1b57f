# The scenes of docs/guides/replication.md.
# shellcheck shell=bash

# pay PORT ORDER TOKEN: a worker charges the order, and stores its receipt.
pay() {
    redis-cli -p "$1" IDEM "order:$2" BEGIN sha256:9f86d081 "$3" 86400000
    redis-cli -p "$1" IDEM "order:$2" COMPLETE sha256:9f86d081 "$3" "receipt of $3"
}

replica_has() { wait_until prints completed walctl dump b --key "order:$1"; }

# stopped DIR: waits until no server has the lock of that directory.
stopped() { flock --shared "$1" true; }

replica_is_dead() {
    stopped b
    wait_until prints noreplicas idemctl status 127.0.0.1:7379
}

primary_is_dead() { stopped a; }

replica_follows() { idemctl status 127.0.0.1:7379,127.0.0.1:7380 --wait; }

# new_pair FLAG…: replaces both servers with a pair that has paid order 1001.
new_pair() {
    stop_servers KILL
    rm -rf a b a.old
    serve 7379 --dir a "$@"
    serve 7380 --dir b --replicaof 127.0.0.1:7379 "$@"
    replica_follows
    pay 7379 1001 7c4a8d09
    replica_has 1001
}

stop_primary() {
    redis-cli -p 7379 SHUTDOWN
    stopped a
}

old_primary_returns() {
    new_pair
    stop_primary
    redis-cli -p 7380 REPLICAOF NO ONE
    serve 7379 --dir a
    pay 7379 1002 5c1b2d77
    pay 7380 1002 e5f1a2c3
    pay 7379 1003 0b91c6d4
}

primary_starts_on_an_old_copy() {
    new_pair --sync-replicas 1
    stop_primary
    cp -a a a.old
    serve 7379 --dir a --sync-replicas 1
    replica_follows
    pay 7379 1002 5c1b2d77
    stop_primary
    serve 7379 --dir a.old --sync-replicas 1
    wait_until prints replica_is_ahead:1 redis-cli -p 7380 INFO
}
