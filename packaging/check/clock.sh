# shellcheck shell=bash
# The wait for a synchronized clock, on machine 1 with a working server.
#
# No machine may set the clock, which they share with the real one. chronyd has an option for that. systemd-timesyncd and ntpsec
# have none, so stand-ins replace them.

clock_unit_has() { prints "$1" on 1 systemctl show idemd-clock --property "${1%%=*}"; }

# boot_with SERVICE…: reboots, and starts idemd in one transaction with these services, as a boot does.
boot_with() {
    reboot_machine 1
    on 1 "systemd-run --no-block --property 'Wants=idemd.service $*' true"
}

# The pause gives a unit that does not wait the time to show that.
server_waits() {
    wait_until clock_unit_has SubState=start
    sleep 2
    clock_unit_has SubState=start
    unit_has ActiveState=inactive
}

server_starts_with() {
    wait_until has_the_record
    clock_unit_has "Result=$1"
}

clock() {
    # chrony is enabled, but does not start in a container.
    boot_with chrony.service
    server_starts_with success
    prints inactive on 1 systemctl is-active chrony
    clock_unit_has TimeoutStartUSec=1min

    on 1 "cd /etc/systemd/system; mkdir chrony.service.d
        printf '[Unit]\nConditionCapability=\n' >chrony.service.d/container.conf
        echo DAEMON_OPTS=-x >/etc/default/chrony
        echo 'server 10.0.0.2 port 1123 minpoll -2 maxpoll -2' >/etc/chrony/chrony.conf"
    boot_with chrony.service
    server_waits
    on 2 "systemd-run --unit time-server chronyd -n -x 'bindaddress 10.0.0.2' 'port 1123' 'cmdport 0' 'local stratum 1' allow"
    server_starts_with success

    # The time server is unreachable. That delays the first start until the limit, and no later start.
    on 2 systemctl stop time-server
    on 1 "cd /etc/systemd/system; mkdir idemd-clock.service.d; printf '[Service]\nTimeoutStartSec=2\n' >idemd-clock.service.d/short.conf"
    boot_with chrony.service
    server_starts_with timeout
    on 1 'rm -r /etc/systemd/system/idemd-clock.service.d; systemctl daemon-reload
        timeout 30 systemctl restart idemd; systemctl stop idemd; timeout 30 systemctl start idemd'

    on 1 "cd /etc/systemd/system; printf '[Service]\nExecStart=sleep infinity\n' | tee systemd-timesyncd.service >ntpd.service
        printf '#!/bin/sh\nuntil [ -e /run/ntpd-is-synchronized ]; do sleep 1; done\n' | install /dev/stdin /usr/sbin/ntpwait"
    boot_with systemd-timesyncd.service
    server_waits
    on 1 install -D /dev/null /run/systemd/timesync/synchronized
    server_starts_with success

    boot_with ntpd.service
    server_waits
    on 1 touch /run/ntpd-is-synchronized
    server_starts_with success
}
