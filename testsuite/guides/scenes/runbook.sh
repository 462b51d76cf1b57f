# docs/guides/runbook.md: the incidents, each on the server at port 6379, on a pair or on shards, and the moves to new machines.
# shellcheck shell=bash
WEEK=604800000

# owner HOST:PID [MARKS]: an owner as a library makes it.
owner() { echo "idemd1:${2:-}$(openssl rand -hex 16)@$1"; }

# dies KEY OWNER AGE_MS [OPTION...]: a worker begins an operation of that age, and dies.
dies() {
    redis-cli IDEM "$1" BEGIN sha256:9f86d081 "$2" $WEEK HOLD 1 KEEP AGE "$3" "${@:4}"
    wait_until prints "$1" idemctl pending 127.0.0.1:6379 --abandoned
}

four_workers_die() {
    serve_new 6379 /var/lib/idemd
    redis-cli HORIZON CLEAR
    for n in 1 2 3 4; do dies "payments:charge:100$n" "$(owner "web-$n:4711")" 1200000 NAME charge NOTE "cart 7$n"; done
    wait_until prints "4 abandoned" idemctl status 127.0.0.1:6379
    mkdir bin
    PATH=$PWD/bin:$PATH
    cat >bin/my-provider-lookup <<'END'
#!/bin/sh
if [ "$1" = 1003 ]; then echo 'charged {"receipt": 43}'; else echo never-seen; fi
END
    chmod +x bin/my-provider-lookup
}

a_handler_dies() {
    dies 'payments:{9ab435f92b4149354730990954cee08f3d0c059c6141355eeaa0dacb3da7bef1}' "$(owner web-3:4711 http-)" 1200000 \
        SLIDING NAME 'shop POST /payments'
}

a_successor_charges() {
    local successor
    successor=$(owner web-5:815)
    redis-cli IDEM payments:charge:1002 BEGIN sha256:9f86d081 "$successor" $WEEK HOLD 60000 KEEP AGE 1200000
    redis-cli IDEM payments:charge:1002 COMPLETE sha256:9f86d081 "$successor" '{"receipt": 44}'
}

the_provider_fails() {
    for order in 2001 2002; do dies "payments:charge:$order" "7c4a$order" 7200000; done
    # The operator notes a whole second, well after the last hold.
    local noted=$((EPOCHSECONDS + 2))
    has_passed() { [ "$EPOCHSECONDS" -gt $noted ]; }
    wait_until has_passed
    stands_for 2027-01-04T04:40:00Z "$(date -u -d @$noted +%FT%TZ)"
}

a_route_fails() {
    redis-cli CONFIG SET maxmemory 2mb
    printf 'IDEM payments:{%064d} BEGIN sha256:9f86d081 7c4a8d09 86400000 HOLD 600000 KEEP SLIDING NAME "shop POST /payments"\n' {1..4500} |
        redis-cli --pipe
}

the_route_is_cleared() {
    printf 'IDEM payments:{%064d} ABORT sha256:9f86d081 7c4a8d09\n' {1..4500} | redis-cli --pipe
    redis-cli CONFIG SET maxmemory 0
}

# The outage began half an hour ago, and the last record is a minute older.
a_backup_is_restored() {
    redis-cli SHUTDOWN
    wait
    FAKETIME_DONT_FAKE_MONOTONIC=1 faketime -f -31m idemd --dir lost --auto-init yes 2>lost.log &
    wait_until prints PONG redis-cli PING
    redis-cli HORIZON CLEAR
    redis-cli IDEM payments:charge:1003 BEGIN sha256:9f86d081 7c4a1003 $WEEK
    redis-cli IDEM payments:charge:1003 COMPLETE sha256:9f86d081 7c4a1003 '{"receipt": 43}'
    redis-cli SHUTDOWN
    wait
    walctl restore lost --into restored
    serve 6379 --dir restored
    stands_for 2027-01-31T14:00:00Z "$(date -u -d '-30 minutes' +%FT%TZ)"
}

memory_fills() {
    redis-cli CONFIG SET maxmemory 1mb
    for n in {1..11}; do redis-cli SET "filler:$n" "$(printf '%0100000d' 0)"; done
}

# The incidents of a pair use the two servers of replication.md.
PAIR=127.0.0.1:7379,127.0.0.1:7380

# start NAME PORT: starts a server of the pair.
start() { serve "$2" --config "$1.toml"; }

# stop NAME PORT
stop() {
    redis-cli -p "$2" SHUTDOWN
    stopped "$1"
}

# pay PORT ORDER: a worker charges the order, and stores its receipt.
pay() {
    prints acquired redis-cli -p "$1" IDEM "order:$2" BEGIN sha256:9f86d081 7c4a8d09 86400000
    redis-cli -p "$1" IDEM "order:$2" COMPLETE sha256:9f86d081 7c4a8d09 "receipt $2"
}

pair_is_healthy() { idemctl status $PAIR --wait; }

# Replaces all servers with a pair that has paid order 1001.
new_pair() {
    local server
    unset REDISCLI_AUTH
    stop_servers KILL
    rm -rf a b a.old
    for server in a:7379 b:7380 c:7381; do
        printf '%s\n' "dir = '${server%:*}'" "port = ${server#*:}" >"${server%:*}.toml"
    done
    walctl init a
    walctl init b --replicaof 127.0.0.1:7379
    start a 7379
    start b 7380
    pair_is_healthy
    pay 7379 1001
}

the_replica_dies() {
    new_pair
    stop b 7380
}

the_replica_returns() {
    start b 7380
    pair_is_healthy
    prints sync_replicas:1 redis-cli -p 7379 INFO
}

the_old_primary_returns() {
    new_pair
    stop a 7379
    redis-cli -p 7380 REPLICAOF NO ONE
    start a 7379
}

a_has_stopped() { stopped a; }

the_primary_starts_on_an_old_copy() {
    new_pair
    stop a 7379
    cp -a a snapshot
    start a 7379
    pair_is_healthy
    pay 7379 1002
    stop a 7379
    rm -r a
    mv snapshot a
    start a 7379
    wait_until prints replica_is_ahead:1 redis-cli -p 7380 INFO
}

# The old primary a was made a replica of b, which has paid order 1002 alone, and is then lost.
only_an_old_primary_is_left() {
    the_old_primary_returns
    redis-cli -p 7379 REPLICAOF 127.0.0.1 7380
    wait_until prints replica_is_ahead:1 redis-cli -p 7379 INFO
    redis-cli -p 7380 CONFIG SET sync-replicas 0
    pay 7380 1002
    mkdir backup
    walctl fetch $PAIR --into backup/current --until-lsn "$(redis-cli -p 7380 INFO | awk -F: '$1 == "wal_lsn" { print $2 + 0 }')"
    stop b 7380
    rm -r b
}

b_starts_empty() {
    walctl init b --replicaof 127.0.0.1:7379
    start b 7380
    pair_is_healthy
}

the_primary_of_two_replicas_dies() {
    new_pair
    walctl init c --replicaof 127.0.0.1:7379
    start c 7381
    idemctl status $PAIR,127.0.0.1:7381 --wait
    stop a 7379
}

shard_is_restored() {
    local lost
    stop_servers KILL
    serve_new 7001 living-shard --shard yes
    serve_new 6379 lost-shard --shard yes
    lost=$!
    idemctl shards create 127.0.0.1:7001 127.0.0.1:6379
    back_up
    kill $lost
    wait $lost
    walctl restore /var/backups/idemd/payments --into restored-shard
    serve 7003 --dir restored-shard --shard yes
}

# The moves lead from 10.0.0.1 and its neighbours to 10.0.0.4 and its neighbours.
empty_all_machines() {
    stop_servers KILL
    rm -rf /var/backups/idemd node?
}

# The page must show this id after the move.
note_the_deployment() { stands_for "$1" "$(redis-cli -h 10.0.0.1 --raw DEPLOYMENT)"; }

# retire N…: stops the servers on 10.0.0.N.
retire() {
    local n
    for n in "$@"; do
        redis-cli -h "10.0.0.$n" SHUTDOWN
        stopped "node$n"
    done
}

# worker_delivers RESULT N…: a worker with the addresses 10.0.0.N delivers order 2001, whose work would return RESULT, and gets the first receipt.
worker_delivers() {
    python3 - "$@" <<'END'
import sys
from idemd import Executor, Store

result, *machines = sys.argv[1:]
store = Store([f"redis://10.0.0.{n}:6379" for n in machines], cluster_name="payments")
assert Executor(store, prefix="order:").run_once("2001", lambda: result) == "first"
END
}

# The new primary has the old orders, and the backup continues in its folder.
the_orders_have_arrived() {
    SERVER_HOST=10.0.0.4 orders_replay 1001 1100
    SERVER_HOST=10.0.0.4 pay_orders 1101 1110
    SERVER_HOST=10.0.0.4 orders_replay 1101 1110
    SERVER_HOST=10.0.0.4 back_up
    walctl diff node4 /var/backups/idemd/payments/current
}

a_cluster_runs_on_the_old_machines() {
    empty_all_machines
    cluster_with_a_backup
    note_the_deployment 38ac2a75df9831576f3bff9f41384a52
    for n in 4 5 6; do configure_node $n 6; done
}

# The primary is still on an old machine.
clients_have_the_new_addresses() { worker_delivers first 4 5 6; }

all_six_are_healthy() { idemctl status 10.0.0.4:6379 --wait --nodes-only; }

the_old_machines_are_retired() { retire 1 2 3; }

the_cluster_has_lost_no_order() {
    worker_delivers second 4 5 6
    the_orders_have_arrived
}

# configure_server N OPTION…: writes nodeN.toml for a server on 10.0.0.N that belongs to no cluster.
configure_server() {
    printf '%s\n' "dir = 'node$1'" "bind = '10.0.0.$1'" 'protected-mode = false' "${@:2}" >"node$1.toml"
}

# start_empty N FLAG…: runs `walctl init` with these flags, and starts the server on 10.0.0.N.
start_empty() {
    walctl init "node$1" "${@:2}"
    idemd --config "node$1.toml" >"node$1.log" 2>&1 &
    wait_until prints PONG redis-cli -h "10.0.0.$1" PING
}

a_pair_runs_on_the_old_machines() {
    empty_all_machines
    for n in 1 2 4 5; do configure_server $n "cluster-name = 'payments'"; done
    start_empty 1
    start_empty 2 --replicaof 10.0.0.1:6379
    idemctl status 10.0.0.1:6379,10.0.0.2:6379 --wait
    SERVER_HOST=10.0.0.1 pay_orders 1001 1100
    SERVER_HOST=10.0.0.1 back_up
    note_the_deployment 5d0e7b91c2a84f63b7e1409a8c3f62d5
}

# The clients still have the old addresses, and the new replica alone confirms their writes.
the_old_replica_is_retired() {
    retire 2
    worker_delivers first 1 2
}

the_other_server_moves() {
    start_empty 5 --replicaof 10.0.0.4:6379
    idemctl status 10.0.0.4:6379,10.0.0.1:6379,10.0.0.5:6379 --wait --nodes-only
    redis-cli -h 10.0.0.4 CONFIG SET sync-replicas 1
    retire 1
    worker_delivers second 1 4
}

the_pair_has_lost_no_order() {
    worker_delivers second 4 5
    the_orders_have_arrived
}

a_server_runs_on_the_old_machine() {
    empty_all_machines
    for n in 1 4; do configure_server $n; done
    start_empty 1
    SERVER_HOST=10.0.0.1 pay_orders 1001 1100
    SERVER_HOST=10.0.0.1 back_up
}

the_old_server_is_retired() {
    prints READONLY redis-cli -h 10.0.0.1 IDEM order:1101 BEGIN sha256:9f86d081 7c4a8d09 86400000
    retire 1
}

only_the_new_server_runs() {
    the_orders_have_arrived
    idemctl status 10.0.0.4:6379 --wait --nodes-only
}
