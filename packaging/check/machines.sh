# shellcheck shell=bash
# Machine N is a Debian tree with its own systemd. All machines share one private network, with 10.0.0.N for each.

declare -A init_pid parent_pid

create_machines() {
    local suite mirror n
    mount -t tmpfs -o mode=755 tmpfs "$work"
    suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    mirror=$(apt-get indextargets --no-release-info --format "\$(REPO_URI)" "Release: $suite" | sed -n 1p)
    setpriv --bounding-set=-sys_time \
        debootstrap --variant=minbase --include=systemd,chrony,dbus,man-db,openssh-client,openssl,redis-tools,rsync "$suite" "$work/base" "$mirror" \
        >"$work/debootstrap.log" || { tail "$work/debootstrap.log"; false; }
    cp "$package" "$work/base/root/"
    touch "$work/net"
    unshare --net="$work/net" ip link set lo up
    for n in 1 2 3 4; do
        in_network ip address add "10.0.0.$n/32" dev lo
        cp -a "$work/base" "$work/$n"
        boot $n
    done
}

in_network() { nsenter --net="$work/net" "$@"; }

boot() {
    mkdir "$cgroup/$1"
    (
        echo 0 >"$cgroup/$1/cgroup.procs"
        exec nsenter --net="$work/net" unshare --mount --pid --uts --ipc --cgroup --kill-child \
            bash -ec "$(declare -f become_init); become_init '$work/$1'"
    ) &
    parent_pid[$1]=$!
    disown
    wait_until test -s "$work/$1.pid"
    init_pid[$1]=$(<"$work/$1.pid")
    # Until the marker is visible, the process still has the real root, and `on` would run commands there.
    wait_until test -S "/proc/${init_pid[$1]}/root/run/dbus/system_bus_socket" -a -e "/proc/${init_pid[$1]}/root/run/is-test-machine"
    wait_until on "$1" systemctl --quiet is-active basic.target
}

# Like a loss of power. A cgroup can be removed only after its last process has ended.
reboot_machine() {
    kill -KILL "${parent_pid[$1]}"
    wait_until find "$cgroup/$1" -type d -delete
    rm "$work/$1.pid"
    boot "$1"
}

# systemd must not configure the real machine. It gets no disks, read-only kernel settings, and only its own cgroup.
become_init() {
    local pid
    read -r pid _ </proc/self/stat
    echo "$pid" >"$1.pid"
    mount --bind "$1" "$1"
    cd "$1" || return
    mount -t proc proc proc
    mount --bind -o ro proc/sys proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t tmpfs -o mode=755 tmpfs run
    mount -t tmpfs -o mode=755 tmpfs dev
    cp -a /dev/{null,zero,full,random,urandom,tty} dev/
    ln -s pts/ptmx dev/ptmx
    touch run/is-test-machine
    pivot_root . mnt
    umount --lazy /mnt
    mount --make-rshared /
    exec setpriv --bounding-set=-sys_module,-sys_time,-sys_rawio,-syslog,-audit_control,-audit_read \
        env -i container=other /lib/systemd/systemd --unit=basic.target
}

# on N COMMAND…: runs a shell command as root on machine N.
on() {
    timeout --foreground 120 nsenter --all --target "${init_pid[$1]}" env -i PATH=/usr/sbin:/usr/bin HOME=/root \
        bash -eo pipefail -c "cd; ${*:2}" </dev/null
}

# Prints the code block of the manuals that follows `<!-- check: NAME -->`.
block() {
    sed -n "/^<!-- check: $1 -->/,/^\`\`\`\$/p" "$here/../../docs/"{tutorials/deployment,guides/backup,guides/restore,guides/gateway}.md | sed '1,2d;$d' | grep . ||
        echo "echo 'the block $1 is missing'; false"
}

wait_until() {
    local deadline=$((SECONDS + 60))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $deadline ] || { "$@"; return; }
        sleep 0.2
    done
}

# prints TEXT COMMAND…: the output of the command contains TEXT. The exit code is ignored.
prints() {
    local output
    output=$("${@:2}" 2>&1 || true)
    [[ $output == *"$1"* ]] || { printf '%s\nexpected: %s\nfound: %s\n' "${*:2}" "$1" "$output" >&2; false; }
}

show_journals() {
    local n
    for n in "${!init_pid[@]}"; do
        echo "-- the journal of machine $n"
        on "$n" journalctl --unit idemd --unit idemd-clock --unit "'idemd-backup@*'" --unit idem-gateway --lines 25 --no-pager --output cat || true
    done >&2
}
