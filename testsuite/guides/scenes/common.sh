# The scenes and the functions that every page can use.
# shellcheck shell=bash

# wait_until COMMAND…: repeats the command until it succeeds. transcript.py has the timeout.
wait_until() { until "$@" >/dev/null 2>&1; do sleep 0.05; done; }

# prints TEXT COMMAND…: the output of the command contains TEXT. The exit code is ignored.
prints() { [[ $("${@:2}" 2>&1) == *"$1"* ]]; }

# serve PORT FLAG…: starts a server, and waits until it answers. Its log is PORT.log.
serve() {
    idemd --port "$@" >>"$1.log" 2>&1 &
    wait_until prints PONG redis-cli -p "$1" PING
}

# serve_new PORT DIR FLAG…: begins a new deployment in DIR, and starts its server.
serve_new() {
    walctl init "$2"
    serve "$1" --dir "${@:2}"
}

# stopped DIR: waits until no server has the lock of that directory.
stopped() { flock --shared "$1" true; }

listens() { : <"/dev/tcp/127.0.0.1/$1"; }

service_is_up() { wait_until listens 8000; }

development_server() { serve 7379 --dev; }

# stop_servers [SIGNAL]: some of the shell's jobs may have ended already.
stop_servers() {
    jobs -p | xargs kill -s "${1:-TERM}" || true
    wait
}

# Replaces each pending record on port 7379 with one whose hold has ended, instead of waiting for minutes.
holds_have_ended() {
    local key record name sliding
    for key in $(redis-cli -p 7379 --scan); do
        mapfile -t record < <(redis-cli -p 7379 IDEM "$key" INSPECT)
        [ "${record[1]}" = pending ] || continue
        name=$(printf '%s\n' "${record[@]}" | sed -n '/^name$/{n;p;q}')
        # An adapter's record is sliding.
        sliding=()
        [[ ${record[5]} != idemd1:http-* ]] || sliding=(SLIDING)
        redis-cli -p 7379 DEL "$key"
        wait_until prints abandoned redis-cli -p 7379 IDEM "$key" BEGIN "${record[3]}" "${record[5]}" 604800000 \
            HOLD 1 KEEP "${sliding[@]}" NAME "$name"
    done
}

# pay_orders FIRST LAST: workers charge these orders, and store their receipts on port 6379 of $SERVER_HOST, by default 127.0.0.1.
pay_orders() {
    for order in $(seq "$1" "$2"); do
        echo "IDEM order:$order BEGIN sha256:9f86d081 7c4a8d09 86400000"
        echo "IDEM order:$order COMPLETE sha256:9f86d081 7c4a8d09 'receipt $order'"
    done | redis-cli -h "${SERVER_HOST:-127.0.0.1}" --pipe
}

# Copies the whole log of that server into the backup.
back_up() {
    mkdir -p /var/backups/idemd/payments
    end=$(redis-cli -h "${SERVER_HOST:-127.0.0.1}" INFO | awk -F: '$1 == "wal_lsn" { print $2 + 0 }')
    walctl fetch "${SERVER_HOST:-127.0.0.1}:6379" --into /var/backups/idemd/payments/current --until-lsn "$end"
}

# configure_node N COUNT: writes nodeN.toml for 10.0.0.N, in a cluster of the first COUNT addresses.
# A loaded machine can stall a node for seconds, which must not cause a failover that the page does not show.
configure_node() {
    cat >"node$1.toml" <<END
dir = "node$1"
bind = "10.0.0.$1"
protected-mode = false
cluster-name = "payments"
cluster-nodes = "$(seq -s , -f 10.0.0.%g:6379 "$2")"
member-timeout-ms = 20000
failover-timeout-ms = 30000
member-lag-ms = 0
END
}

# Starts a cluster on 10.0.0.1 to 10.0.0.3, which has paid and backed up the orders 1001 to 1100.
cluster_with_a_backup() {
    local n
    walctl init node1
    for n in 1 2 3; do
        configure_node $n 3
        idemd --config node$n.toml >node$n.log 2>&1 &
    done
    idemctl status 10.0.0.1:6379 --wait
    SERVER_HOST=10.0.0.1 pay_orders 1001 1100
    SERVER_HOST=10.0.0.1 back_up
}

# orders_replay FIRST LAST: fails unless a retry of each of these orders gets its own receipt.
orders_replay() {
    diff <(seq -f 'IDEM order:%g BEGIN sha256:9f86d081 e5f1a2c3 86400000' "$1" "$2" | redis-cli -h "${SERVER_HOST:-127.0.0.1}") \
        <(seq -f $'completed\nreceipt %g' "$1" "$2")
}

# On a terminal, curl prints the names of headers in bold.
curl() { command curl --no-styled-output "$@"; }

# The scripts of the Python packages are not in the PATH.
uvicorn() { python3 -m uvicorn "$@"; }
flask() { python3 -m flask "$@"; }
