# The machines and the clock that `drill` and `region-drill` share. It takes the arguments of those scripts.

here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
PATH=$(realpath "$1"):$PATH
work=$(realpath -m "$2")
operations=${3:-8300000}
network=127.$((RANDOM % 200 + 1)).$((RANDOM % 200)).
tokens="$(printf 'f%.0s' {1..64}) $(printf 'o%.0s' {1..32})"
nodes=${network}1:6380,${network}2:6380,${network}3:6380
cluster_flags=()
NAME=payments BACKUP=$work/backups/payments

# stop UNIT kills a process of this script, and waits for its end.
stop() {
    [ -e "$work/$1.pid" ] || return 0
    local pid
    pid=$(<"$work/$1.pid")
    rm "$work/$1.pid"
    kill -KILL "$pid" || return 0
    tail --pid="$pid" --sleep-interval=0.05 --follow /dev/null
}

start() {
    local unit=$1
    shift
    "$@" >>"$work/$unit.log" 2>&1 &
    echo $! >"$work/$unit.pid"
    disown
}

mkdir "$work" "$work"/{1,2,3,etc}
cd "$work"
trap 'for file in *.pid; do stop "${file%.pid}"; done; ! mountpoint -q 1 || umount 1; rm -r "$work"' EXIT
trap 'tail -n 5 "$work"/*.log >&2' ERR

# The guide's commands call this.
systemctl() {
    case "$*" in
    "start idemd") start "$machine" idemd --dir "$work/$machine" --bind "$network$machine" --port 6380 "${cluster_flags[@]}" ;;
    "stop idemd") stop "$machine" ;;
    *) return 1 ;;
    esac
}

# block MACHINE BLOCK prints a marked block of the guides. No terminal can confirm a loss, so walctl gets --yes.
block() {
    sed -n "/<!-- check: $2 -->/,/^\`\`\`\$/p" "$here"/../../docs/guides/{repair,restore,undo-a-deletion}.md |
        sed -e '1,2d;$d' -e 's/walctl \(restore\|repair\|merge\)/& --yes/' \
            -e "s|/var/lib/idemd|$work/$1|g; s|/var/backups/idemd|$work/backups|g; s|/etc/idemd|$work/etc|g"
}

# on MACHINE BLOCK runs that block.
on() {
    machine=$1
    eval "$(block "$@")" >>"$work/guide.log" 2>&1
}

ask() { redis-cli -h "$network$1" -p 6380 "${@:2}" 2>&1; }

wait_until() {
    local deadline=$((SECONDS + 900))
    until "$@"; do
        [ "$SECONDS" -lt "$deadline" ]
        sleep 0.2
    done
}

# Sets `primary` to the machine that accepts a write.
serves() {
    for primary in 1 2 3; do
        [ "$(ask $primary SET probe 1)" != OK ] || return 0
    done
    return 1
}

is_whole() { serves && [[ $(ask $primary INFO) == *cluster_members:3* ]]; }
backup_has() { walctl dump "$work/backups/$NAME/current" --key "$1" 2>/dev/null | grep completed >/dev/null; }

# commands FIRST LAST prints operations whose results have 1 KiB.
commands() {
    seq "$1" "$2" | awk -v tokens="$tokens" '{
        printf "IDEM order:%d BEGIN %s 86400000\r\nIDEM order:%d COMPLETE %s %01024d\r\n", $1, tokens, $1, tokens, $1
    }'
}

fill() { commands "$@" | ask "$primary" --pipe --pipe-timeout 0 >>"$work/fill.log"; }

# check_sample MACHINE… compares the results of 1,000 operations.
check_sample() {
    local sample
    sample=$(shuf --input-range="1-$operations" --head-count=1000)
    for n in "$@"; do
        cmp <(printf '%01024d\n' $sample) <(printf 'GET order:%d\n' $sample | ask "$n" | grep -aoP '[0-9]{1024}$')
    done
}

# Starts the clock, with the files outside the page cache.
begin() {
    echo "$1"
    sync -f "$work"
    find "$work" -type f -exec dd if={} iflag=nocache count=0 status=none \;
    began=$SECONDS
}

reached() { printf '  %4d s  %s\n' $((SECONDS - began)) "$1"; }
