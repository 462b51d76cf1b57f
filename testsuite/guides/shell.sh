# The shell into which transcript.py types a page's commands. It runs as root of its own namespaces, and $1 has the page's scenes.
# shellcheck shell=bash
set -e
ip link set lo up
for n in {1..9}; do ip address add "10.0.0.$n/32" dev lo; done
for path in /var/lib /var/backups /mnt; do
    mkdir -p "..$path"
    mount --bind "..$path" "$path"
done
# faketime names its shared memory after a pid, and the pids of two pages can be equal.
mount -t tmpfs none /dev/shm
set +e

# stands_for SHOWN REAL: later commands get the time or id REAL where the page has SHOWN.
stands_for() { printf '\x1f%s\x1f%s\x1f' "$1" "$2"; }

# scene NAME: runs that function, and fails if any of its commands fails.
scene() {
    local outcome=0
    set -E
    trap 'outcome=1; echo "this command of the scene has failed: $BASH_COMMAND"' ERR
    "$1"
    trap - ERR
    set +E
    return $outcome
}

source "$CLONE/testsuite/guides/scenes/common.sh"
# shellcheck disable=SC1090
[ ! -e "$1" ] || source "$1"

while IFS= read -r -d '' -u "$KEYBOARD" typed; do
    eval "$typed"
    printf '\x1e%s\x1e' $?
done
