//! The deployment tutorial and the guides to backups and recovery, from their own commands, with users, TLS and results on disk.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use idem_testsuite::wait::wait_until;

use super::machines::{Machines, assert_prints, block};
use crate::results::support::result_files;

/// This machine has the CA, the backups and the gateway.
const OUTSIDE: u8 = 5;
const CLUSTER: [u8; 3] = [1, 2, 3];
/// The id in the guides' examples.
const EXAMPLE_ID: &str = "5f0c8a3e9b1d4c7e8a2b6d4f1e3c5a70";

fn require_tools() {
    for tool in ["openssl", "redis-cli", "curl"] {
        idem_testsuite::require::program(tool);
    }
}

/// Steps 1 to 3 of the tutorial. `configure` can change the file of each node before its start.
fn deploy(nodes: &[u8], configure: impl Fn(u8) -> String) -> Machines {
    let mut machines = Machines::new(OUTSIDE);
    let certificates = block("certificates").replace("$A $B $C", "$A $B $C 10.0.0.4");
    machines.on(
        OUTSIDE,
        &(block("addresses")
            + &certificates
            + &block("client-certificates")
            + "cp backup/* gateway/gateway.* ."),
    );
    machines.copy(OUTSIDE, "ada/*", 1);
    machines.on(1, &(block("init") + &block("users")));
    machines.copy(1, "replica.password gateway.password", OUTSIDE);
    for &n in nodes {
        machines.copy(OUTSIDE, &format!("10.0.0.{n}/*"), n);
        if n != 1 {
            machines.copy(1, "users.acl cluster.secret", n);
        }
        let node = block("node").replace("systemctl", &(configure(n) + "\nsystemctl"));
        machines.on(n, &format!("{}SELF=10.0.0.{n}\n{node}", block("addresses")));
    }
    machines
}

/// Runs a script on A with the variables of the tutorial's step 4.
fn operate(machines: &mut Machines, script: &str) -> String {
    let login = String::from_iter(
        block("connect")
            .split_inclusive('\n')
            .filter(|line| !line.starts_with("idemctl")),
    );
    machines.on(1, &(block("addresses") + &login + script))
}

/// Waits until the backup of the primary has everything that it has acknowledged so far, and passes the check.
fn wait_for_backup(machines: &mut Machines, variables: &str) {
    let began = std::time::Instant::now();
    wait_until("the backup is current", || {
        let check = block("backup-check").replace("5m", &format!("{}ms", began.elapsed().as_millis()));
        machines.try_on(OUTSIDE, &format!("{variables}\n{check}")).is_ok()
    });
    machines.on(OUTSIDE, &format!("{variables}\n{}", block("backup-check")));
}

/// The ids that a restore or a repair has printed.
struct Report {
    cluster: String,
    deployment: String,
}

/// Runs a block of the recovery guide on the last node, and then starts the others.
fn recover(machines: &mut Machines, nodes: &[u8], variables: &str, script: &str) -> Report {
    let (first, others) = nodes.split_last().unwrap();
    machines.mount_backups(OUTSIDE, *first);
    let output = machines.on(
        *first,
        &format!("{variables}\n{}", script.replace("idemd/payments", "idemd/$NAME")),
    );
    for n in others {
        machines.on(*n, "systemctl start idemd");
    }
    let field = |name| {
        let value = output.lines().find_map(|line| line.strip_prefix(name));
        value.expect("the report has the id").trim().to_owned()
    };
    Report {
        cluster: field("cluster "),
        deployment: field("deployment "),
    }
}

/// Leaves each node with a new file system.
fn lose_disks(machines: &mut Machines, nodes: &[u8]) {
    for n in nodes {
        machines.on(
            *n,
            "systemctl stop idemd; rm -r /var/lib/idemd/*; mkdir /var/lib/idemd/lost+found",
        );
    }
}

fn restore(machines: &mut Machines, nodes: &[u8], variables: &str) -> Report {
    lose_disks(machines, nodes);
    recover(machines, nodes, variables, &block("restore"))
}

fn begin_new_backup(machines: &mut Machines, variables: &str, report: &Report) {
    let script = block("backup-new-log").replace(EXAMPLE_ID, &report.cluster);
    machines.on(OUTSIDE, &format!("{variables}\n{script}"));
}

fn deployment(machines: &mut Machines) -> String {
    operate(machines, "redis-cli $login -h $A -p 6380 DEPLOYMENT")
        .trim()
        .to_owned()
}

/// A backend that reports each payment, and takes each caller for the same customer.
fn backend(address: &str) -> Receiver<()> {
    let (listener, (effect, effects)) = (TcpListener::bind(address).unwrap(), channel());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (mut request, mut byte) = (Vec::new(), [0]);
            let is_login =
                |request: &[u8]| request.starts_with(b"GET /whoami ") && request.ends_with(b"\r\n\r\n");
            while !request.ends_with(b"cents=500")
                && !is_login(&request)
                && stream.read_exact(&mut byte).is_ok()
            {
                request.extend(byte);
            }
            if is_login(&request) {
                stream
                    .write_all(b"HTTP/1.1 204 No Content\r\nX-Principal: ada\r\nConnection: close\r\n\r\n")
                    .ok();
                continue;
            }
            effect.send(()).ok();
            stream
                .write_all(b"HTTP/1.1 201 Created\r\nContent-Length: 4\r\nConnection: close\r\n\r\npaid")
                .ok();
        }
    });
    effects
}

#[test]
#[ignore = "needs root, OpenSSL, Redis and curl"]
fn a_cluster_is_deployed_backed_up_and_restored() {
    require_tools();
    let mut machines = deploy(&CLUSTER, |_| String::new());
    assert_prints(
        "connect",
        &machines.on(1, &(block("addresses") + &block("connect"))),
    );
    assert_prints("horizon", &operate(&mut machines, &block("horizon")));
    let variables = block("backup-variables");
    machines.on(
        OUTSIDE,
        &(variables.clone() + &block("backup-login") + &block("backup-start")),
    );
    wait_for_backup(&mut machines, &variables);
    let report = machines.on(OUTSIDE, &(variables.clone() + &block("backup-check")));
    assert_prints("backup-check", &report);

    machines.copy(OUTSIDE, "payments/payments.*", 1);
    let application = "REDISCLI_AUTH=$(cat payments.password) redis-cli -e -h $A -p 6380 --user payments \
        --tls --cacert ca.crt --cert payments.crt --key payments.key PING";
    operate(&mut machines, application);
    let effects = backend(&format!("{}{OUTSIDE}:3000", machines.network));
    machines.on(OUTSIDE, &(block("addresses") + &block("cluster-gateway")));
    let replays = |machines: &mut Machines| {
        machines
            .on(OUTSIDE, &block("pay"))
            .matches("idempotent-replayed")
            .count()
    };
    let responses = machines.on(OUTSIDE, &block("pay"));
    assert_eq!(responses.matches("idempotent-replayed").count(), 1);
    // curl also prints the responses that it has retried.
    assert_prints("pay", &responses[responses.find("HTTP/1.1 201").unwrap()..]);
    // On a terminal, redis-cli formats its replies in this way.
    let drill = block("drill").replace("redis-cli", "redis-cli --no-raw");
    assert_prints("drill", &operate(&mut machines, &drill));
    assert_eq!(replays(&mut machines), 2);

    let old = deployment(&mut machines);
    operate(
        &mut machines,
        "for node in $A $B $C; do redis-cli $login -h $node -p 6380 SAVE; done",
    );
    wait_for_backup(&mut machines, &variables);
    let report = restore(&mut machines, &CLUSTER, &variables);
    let new = report.deployment.clone();
    // An operator needs no file of a node.
    machines.on(
        1,
        &format!("rm node.*\n{}{}", block("addresses"), block("connect")),
    );
    assert!(operate(&mut machines, "idemctl inspect $A:6380 $login drill:1").contains("receipt"));
    machines.on(OUTSIDE, &block("restore-gateway").replace(EXAMPLE_ID, &new));
    assert_eq!((replays(&mut machines), effects.try_iter().count()), (2, 1));
    // Unlike systemd, `Machines` does not restart a backup that has found no primary.
    machines.on(OUTSIDE, "systemctl restart idemd-backup@payments");
    wait_for_backup(&mut machines, &variables);
    assert!(new != old && new == deployment(&mut machines), "{old} {new}");
}

#[test]
#[ignore = "needs root, OpenSSL, Redis and curl"]
fn shards_are_restored_after_moves_and_a_failover() {
    require_tools();
    let mut machines = deploy(&[1, 2, 3, 4], |n| {
        let single = if n == 4 {
            "sed -i '/^cluster-n/d' /etc/idemd/idemd.toml; walctl init /var/lib/idemd; "
        } else {
            ""
        };
        // A busy machine must not cause a failover between BEGIN and COMPLETE.
        let options = "shard=true member-timeout-ms=50000 failover-timeout-ms=60000 member-lag-ms=0";
        format!("{single}printf '%s\\n' {options} >> /etc/idemd/idemd.toml")
    });
    let send = |machines: &mut Machines, command: &str| {
        let script = format!(
            "for n in $(seq 40); do echo \"IDEM op:$n {command}\"; done | redis-cli $login -c -h $A -p 6380"
        );
        operate(machines, &script)
    };
    let assert_complete = |machines: &mut Machines| {
        operate(machines, "idemctl status $A:6380 $login --wait");
        let replies = send(machines, "BEGIN f retry 600000");
        assert_eq!(replies.matches("receipt").count(), 40, "{replies}");
    };
    operate(
        &mut machines,
        "idemctl shards create $A:6380 $login; idemctl status $A:6380 $login --wait",
    );
    send(&mut machines, "BEGIN f o 600000");
    send(&mut machines, "COMPLETE f o receipt-$n");
    operate(
        &mut machines,
        "for node in $A $B $C; do redis-cli $login -h $node -p 6380 SAVE; done",
    );
    let id = deployment(&mut machines);

    let (three, single) = (
        block("backup-variables"),
        "NAME=second NODES=10.0.0.4:6380\n".to_owned(),
    );
    for variables in [&three, &single] {
        machines.on(
            OUTSIDE,
            &(variables.clone() + &block("backup-login") + &block("backup-start")),
        );
        wait_for_backup(&mut machines, variables);
    }
    operate(
        &mut machines,
        "idemctl shards add 10.0.0.4:6380 --to $A:6380 $login; idemctl failover $A:6380 $login; idemctl shards rebalance $A:6380 $login",
    );

    wait_for_backup(&mut machines, &single);
    let report = restore(&mut machines, &[4], &single);
    let mut ids = vec![report.deployment.clone()];
    operate(
        &mut machines,
        &format!("NEW=10.0.0.4:6380 LIVING=$A:6380\n{}", block("restore-adopt")),
    );
    begin_new_backup(&mut machines, &single, &report);
    assert_complete(&mut machines);

    for variables in [&three, &single] {
        wait_for_backup(&mut machines, variables);
    }
    machines.on(4, "systemctl stop idemd");
    ids.push(restore(&mut machines, &CLUSTER, &three).deployment);
    ids.push(restore(&mut machines, &[4], &single).deployment);
    operate(
        &mut machines,
        &format!("NEW=$A:6380,10.0.0.4:6380\n{}", block("restore-adopt-all")),
    );
    assert_complete(&mut machines);
    ids.push(deployment(&mut machines));
    assert_eq!(ids, [id.as_str(); 4]);
}

#[test]
#[ignore = "needs root, OpenSSL, Redis and curl"]
fn a_flush_is_undone_by_a_merge_and_by_going_back_in_time() {
    require_tools();
    let mut machines = deploy(&[1], |_| {
        // The guides' operator cannot flush.
        "sed -i '/^cluster-/d; /^announce/d' /etc/idemd/idemd.toml; sed -i 's/-@write/& +flushall/' /etc/idemd/users.acl".to_owned()
    });
    // Status cannot wait for the server here, because it fails after the flush.
    let send = |machines: &mut Machines, command: &str| {
        operate(
            machines,
            &format!(
                "until redis-cli $login -h $A -p 6380 DBSIZE | grep -q '^[0-9]'; do sleep 0.1; done; redis-cli $login -h $A -p 6380 {command}"
            ),
        )
    };
    for command in ["IDEM op BEGIN f o 600000", "IDEM op COMPLETE f o receipt", "SAVE"] {
        send(&mut machines, command);
    }
    let variables = block("backup-variables").replace(",10.0.0.2:6380,10.0.0.3:6380", "");
    machines.on(
        OUTSIDE,
        &(variables.clone() + &block("backup-login") + &block("backup-start")),
    );
    wait_for_backup(&mut machines, &variables);
    let time = machines.on(1, "date -u +%FT%T.%3NZ");
    for command in [
        "IDEM last BEGIN f o 600000",
        "IDEM last COMPLETE f o receipt",
        "FLUSHALL",
        "IDEM later BEGIN f o 600000",
        "IDEM later COMPLETE f o receipt",
    ] {
        send(&mut machines, command);
    }
    wait_for_backup(&mut machines, &variables);
    machines.mount_backups(OUTSIDE, 1);
    let merge = |machines: &mut Machines, name: &str, flags: &str| {
        let command = block(name).replace("$login", &format!("$login --yes {flags}"));
        operate(machines, &command.replace("2027-01-31T14:05:00Z", time.trim()))
    };
    assert!(send(&mut machines, "EXISTS op").ends_with("0\n"));
    merge(&mut machines, "merge-undelete", "");
    assert!(send(&mut machines, "IDEM op BEGIN f retry 600000").contains("receipt"));

    machines.on(1, &block("put-aside"));
    // No terminal can confirm the loss of the later record.
    let restore = block("restore-earlier").replace("--to-lsn 17273", "--yes --to-lsn $LSN");
    let lsn = "LSN=$(walctl merge /var/lib/idemd.old --to a:1 2>&1 | grep -oP 'the lsn \\K[0-9]+' || true)";
    recover(&mut machines, &[1], &format!("{variables}{lsn}"), &restore);
    assert!(send(&mut machines, "IDEM last BEGIN f retry 600000").contains("receipt"));
    assert!(send(&mut machines, "EXISTS later").ends_with("0\n"));
    merge(&mut machines, "merge", "--no-undelete");
    assert!(send(&mut machines, "IDEM later BEGIN f retry 600000").contains("receipt"));
}

#[test]
#[ignore = "needs root, OpenSSL, Redis and curl"]
fn the_last_directory_begins_a_new_cluster_and_gets_a_lost_file_from_the_backup() {
    require_tools();
    let mut machines = deploy(&CLUSTER, |_| {
        // A busy machine must not move the primary away from A.
        "printf '%s\\n' member-timeout-ms=50000 failover-timeout-ms=60000 member-lag-ms=0 >> /etc/idemd/idemd.toml".to_owned()
    });
    operate(
        &mut machines,
        "idemctl status $A:6380 $login --wait
        for command in 'IDEM op BEGIN f o 600000' 'IDEM op COMPLETE f o receipt' SAVE; do redis-cli -e $login -h $A -p 6380 $command; done",
    );
    let variables = block("backup-variables");
    machines.on(
        OUTSIDE,
        &(variables.clone() + &block("backup-login") + &block("backup-start")),
    );
    wait_for_backup(&mut machines, &variables);
    lose_disks(&mut machines, &[2, 3]);
    machines.on(1, "systemctl stop idemd");
    let file = result_files(&machines.path(1, "var/lib/idemd")).remove(0);
    std::fs::remove_file(file).unwrap();

    // No terminal can answer the question.
    let repair = block("repair-last").replace("--new-cluster", "--new-cluster --yes");
    recover(&mut machines, &[2, 3, 1], &variables, &repair);
    let inspect = "idemctl status $A:6380 $login --wait; idemctl inspect $A:6380 $login op";
    assert!(operate(&mut machines, inspect).contains("receipt"));
}

/// Only the packaging tier runs that script, so a change of the guides could break it unnoticed.
#[test]
fn the_guides_have_every_block_that_the_check_of_the_package_runs() {
    for call in include_str!("../../../packaging/check/cases.sh")
        .split("block ")
        .skip(1)
    {
        block(call.split([')', ';', ' ']).next().unwrap());
    }
}
