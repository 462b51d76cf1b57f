# shellcheck shell=bash
# The cases, in the order in which they run. Each one continues from the state that the previous one leaves.

unit_has() { prints "$1" on 1 systemctl show idemd --property "${1%%=*}"; }
server_pid() { on 1 systemctl show idemd --value --property MainPID; }
has_the_record() { prints receipt on 1 redis-cli IDEM order:1 BEGIN request worker-2 86400000; }

installation() {
    on 1 "$(block install)"
    unit_has ActiveState=inactive
    # Unknown settings are only warnings, so the output must be empty too.
    on 1 'systemd-analyze verify /usr/lib/systemd/system/idem*[^@].service idemd-backup@any.service idemd-verify@any.timer 2>&1 | tee warnings; test ! -s warnings'
    on 1 'man -w idemd idem-gateway idemctl idemctl-resolve idemctl-nodes-add walctl walctl-restore; for tool in idemctl walctl; do source /usr/share/bash-completion/completions/$tool; done'
    prints libc6 on 1 dpkg-deb --field 'idemd_*.deb' Depends
    prints /etc/idemd/idemd.toml on 1 cat /var/lib/dpkg/info/idemd.conffiles
    on 1 '! systemctl start idemd'
    fails_with 3
    on 1 "$(block init; block single)"
    unit_has "StatusText=Listening on 127.0.0.1:6379"
    prints ok in_network curl --noproxy '*' -sSf http://127.0.0.1:9379/readyz
    on 1 'redis-cli IDEM order:1 BEGIN request worker-1 86400000; redis-cli IDEM order:1 COMPLETE request worker-1 receipt'
}

hardening() {
    local pid
    pid=$(server_pid)
    on 1 'systemd-analyze security --threshold=20 idemd | tail -1'
    prints idemd on 1 stat -c %U "/proc/$pid"
    prints $'Seccomp:\t2' on 1 cat "/proc/$pid/status"
    prints $'CapBnd:\t0000000000000000' on 1 cat "/proc/$pid/status"
    prints "Read-only file system" on 1 nsenter --mount --target "$pid" touch /var/backups/idemd/file
    # The unit forbids netlink sockets, which glibc's resolver tries to open.
    on 1 "echo '10.0.0.2 primary.test' >>/etc/hosts; redis-cli -e REPLICAOF primary.test 1"
    wait_until prints "Connection refused" on 1 redis-cli INFO replication
    on 1 redis-cli -e REPLICAOF NO ONE FORCE
    wait_until prints role:master on 1 redis-cli INFO replication
    on 1 redis-cli -e REPLICAOF NO ONE SINGLE
}

# The server's metrics port is the backend. It rejects a POST, and the gateway replays that response. curl acts as the trusted proxy.
gateway() {
    local pay=(in_network curl --noproxy '*' -si -H 'X-User: ada' -H 'Idempotency-Key: k' -d x http://127.0.0.1:8080/)
    prints 600 on 1 stat -c %a /etc/idem-gateway/gateway.toml
    on 1 "sed -i 's/auth-url=[^\"]*/header=X-User/; s/:3000/:9379/' /etc/idem-gateway/gateway.toml
        echo 'trusted-proxies = \"127.0.0.1\"' >>/etc/idem-gateway/gateway.toml; $(block gateway)"
    on 1 'systemd-analyze security --threshold=20 idem-gateway | tail -1'
    wait_until in_network curl --noproxy '*' -sSf http://127.0.0.1:9122/readyz
    "${pay[@]}"
    on 1 'systemctl reload idem-gateway && systemctl restart idem-gateway'
    prints "idempotent-replayed: true" "${pay[@]}"
    on 1 'systemctl disable --now idem-gateway'
    prints Result=success on 1 systemctl show idem-gateway --property Result
}

# The server must start with every commented option of the default file.
saved_configuration() {
    on 1 "runuser -u idemd -- sh -c 'echo \"user default on nopass ~* &* +@all\" >/etc/idemd/users.acl'
        own='install -o idemd -g idemd -m 600'
        \$own ca.crt /etc/idemd/; \$own node.crt /etc/idemd/server.crt; \$own node.key /etc/idemd/server.key
        sed -i -E 's/^# ([a-z-]+ = )/\1/' /etc/idemd/idemd.toml
        systemctl restart idemd
        echo 'timeout = 777' >>/etc/idemd/idemd.toml
        redis-cli -e ACL SETUSER saved; redis-cli -e ACL SAVE
        redis-cli -e SAVE
        systemctl restart idemd"
    prints 777 on 1 redis-cli CONFIG GET timeout
    prints saved on 1 redis-cli ACL USERS
    has_the_record
}

restarts() {
    local pid
    pid=$(server_pid)
    on 1 systemctl reload idemd
    wait_until prints SIGHUP on 1 journalctl --unit idemd
    unit_has "MainPID=$pid"
    on 1 kill -KILL "$pid"
    wait_until unit_has NRestarts=1
    wait_until has_the_record
    on 1 redis-cli -e SHUTDOWN
    wait_until unit_has ActiveState=inactive
    prints "CLEAN: the log is complete" on 1 walctl verify /var/lib/idemd
}

# A unit that waits for its restart is `activating`, not `failed`.
fails_with() { unit_has "ExecMainStatus=$1"; unit_has ActiveState=failed; }

no_restart_loop() {
    on 1 "echo 'typo = 1' >>/etc/idemd/idemd.toml; ! systemctl start idemd"
    fails_with 2
    on 1 'sed -i /^typo/d /etc/idemd/idemd.toml; mv /var/lib/idemd/control .; ! systemctl start idemd'
    fails_with 3
    on 1 'mv control /var/lib/idemd/; ! flock /var/lib/idemd systemctl start idemd'
    fails_with 4
}

# DEBUG SLEEP blocks only the core loop, so the watchdog thread must notice it.
watchdog() {
    on 1 "mkdir /run/systemd/system/idemd.service.d
        printf '[Service]\nWatchdogSec=3\n' >/run/systemd/system/idemd.service.d/short.conf
        echo 'enable-debug-command = \"yes\"' >>/etc/idemd/idemd.toml
        systemctl daemon-reload; systemctl reset-failed; systemctl start idemd; sleep 7"
    unit_has NRestarts=0
    on 1 '! redis-cli DEBUG SLEEP 30'
    wait_until prints "Watchdog timeout" on 1 journalctl --unit idemd
    wait_until has_the_record
    on 1 'rm -r /run/systemd/system/idemd.service.d; systemctl daemon-reload; systemctl restart idemd'
}

lose_disk() { on "$1" 'systemctl stop idemd; rm -r /var/lib/idemd/*'; }

backup_and_restore() {
    local variables='NAME=payments NODES=127.0.0.1:6379 LOGIN='
    on 1 "$variables; $(block backup-start)"
    wait_until on 1 "$variables; $(block backup-check)"
    prints idemd on 1 stat -c %U /var/backups/idemd/payments/current/control
    on 1 'systemctl is-active idemd-verify@payments.timer; systemctl start idemd-verify@payments'
    lose_disk 1
    on 1 "$(block restore)"
    wait_until on 1 'test -e /var/backups/idemd/payments/current.until-*Z'
    has_the_record
    wait_until on 1 "$variables; $(block backup-check)"
}

upgrade_and_purge() {
    local pid
    pid=$(server_pid)
    # The newer package has the same programs, but another default configuration.
    on 1 "dpkg-deb --raw-extract idemd_*.deb newer
        sed -i '/^Version:/s/$/+newer/' newer/DEBIAN/control; echo '# newer' >>newer/etc/idemd/idemd.toml
        dpkg-deb -Znone --build newer /srv"
    prints "still runs the previous version" on 1 "cd /srv; $(block upgrade | grep -v restart)"
    unit_has "MainPID=$pid"
    prints DOWNGRADED on 1 "$(block upgrade)"
    prints 777 on 1 redis-cli CONFIG GET timeout
    on 1 'redis-cli -e CONFIG SET timeout 0; sed -i "/^timeout = /d" /etc/idemd/idemd.toml'
    on 1 'dpkg --purge idemd; test ! -e /etc/idemd/idemd.toml; test -e /var/backups/idemd/payments/current/control; ! redis-cli PING'
    prints inactive on 1 systemctl is-active idemd-backup@payments
    # Only a new deployment clears its horizon, and this log has that of a restore.
    on 1 "$(block install; block single | grep -v horizon)"
    has_the_record
    on 1 'dpkg --purge idemd; rm -r /var/lib/idemd /var/backups/idemd /etc/idemd'
}

# Machine 4 holds the CA, and later runs the backup and the gateway.
issue_certificates() {
    local n
    on 4 "$(block addresses; block certificates; block client-certificates); cp backup/* gateway/gateway.* ."
    for n in 1 2 3; do cp "$work/4/root/10.0.0.$n/"* "$work/$n/root/"; done
    cp "$work/4/root/ada/"* "$work/1/root/"
}

cluster() {
    local n
    for n in 1 2 3; do on $n "$(block install)"; done
    on 1 "$(block init; block users)"
    for n in 2 3; do cp "$work"/1/root/{users.acl,cluster.secret} "$work/$n/root/"; done
    for n in 1 2 3; do on $n "$(block addresses); SELF=10.0.0.$n; $(block node)"; done
    on 1 "$(block addresses; block connect; block horizon; block drill)" | tee "$work/drill.log"
    prints receipt cat "$work/drill.log"
    prints "10.0.0.1:6380 is the primary of epoch" cat "$work/drill.log"
    for n in 2 3 1; do
        on $n "$(block upgrade); systemctl reload idemd"
        wait_until in_network curl --noproxy '*' -sSf "http://10.0.0.$n:9379/readyz"
    done
}

cluster_backup() {
    local n variables
    variables=$(block backup-variables)
    cp "$work"/1/root/{gateway,replica}.password "$work/4/root/"
    on 4 "$(block install; block addresses; block cluster-gateway)"
    wait_until in_network curl --noproxy '*' -sSf http://127.0.0.1:9122/readyz
    on 4 "$variables; $(block backup-login; block backup-start)"
    wait_until on 4 "$variables; $(block backup-check)"
    for n in 1 2 3; do lose_disk $n; done
    on 4 'systemctl stop idemd-backup@payments'
    # The machines have no SSH server.
    on 1 'mkdir -p /var/backups/idemd'
    cp -a "$work/4/var/backups/idemd/payments" "$work/1/var/backups/idemd/"
    on 1 "$(block restore)"
    for n in 2 3; do on $n 'systemctl start idemd'; done
    on 4 'systemctl start idemd-backup@payments'
    wait_until on 4 'test -e /var/backups/idemd/payments/current.until-*Z'
    prints receipt on 1 "$(block addresses; block connect)
        idemctl inspect \$A:6380 \$login drill:1"
    wait_until on 4 "$variables; $(block backup-check)"
}

# Like the container image, the tree has no libraries. A replica must still resolve its primary's name.
static_binaries() {
    local image=$work/image
    local run=(in_network chroot --userspec 65532:65532 "$image")
    mkdir -p "$image/etc"
    tar -xf "$static" -C "$image" --strip-components=1
    install -d -o 65532 "$image/data"
    echo "127.0.0.1 primary.test" >"$image/etc/hosts"
    "${run[@]}" /walctl init /data/a
    "${run[@]}" /idemd --dir /data/a --port 7001 &
    "${run[@]}" /idemd --dir /data/b --port 7002 --replicaof primary.test:7001 &
    wait_until on 1 redis-cli -e -p 7001 SET greeting hello
    wait_until prints hello on 1 redis-cli -p 7002 GET greeting
    on 1 'redis-cli -p 7002 SHUTDOWN; redis-cli -p 7001 SHUTDOWN'
    prints "CLEAN: the log is complete" "${run[@]}" /walctl verify /data/b
    prints idem-gateway "${run[@]}" /idem-gateway --version
}
