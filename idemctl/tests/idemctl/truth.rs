//! `status` is not healthy when writes fail or nodes differ, and it says what it waits for.

use std::fs;
use std::process::Command;

use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options, with_shifted_clock};
use idem_harness::process::namespace::SmallDisk;
use idem_harness::process::{Client, Daemon, Strace, binaries};
use idem_harness::site::Site;
use idem_harness::wait::wait_until;

use crate::support::{check, idemctl, run, shell};

#[track_caller]
fn wait_for_problem(node: &Node, text: &str) {
    wait_until(&format!("status reports {text}"), || {
        let output = idemctl(node, "status ADDR --nodes-only");
        output.code == Some(2) && output.stdout.contains(text)
    });
}

#[test]
fn the_cron_job_of_the_guide_fails_after_a_deletion_also_on_a_replica_and_after_a_restart() {
    for command in [
        "DEL pending",
        "UNLINK done",
        "FLUSHALL; HORIZON CLEAR",
        "EXPIRE done 100",
    ] {
        let mut node = Node::primary(options());
        let replica = Node::replica(node.address, options());
        replica.catch_up(&node);
        node.ask("IDEM pending BEGIN f o 600000; IDEM done BEGIN f o 600000; IDEM done COMPLETE f o r");
        node.ask("IDEM aborted BEGIN f o 600000; IDEM aborted ABORT f o; SET text v; DEL text");
        check(&idemctl(&node, "status ADDR --nodes-only"), 0, "healthy");
        node.ask(command);
        check(&idemctl(&node, "status ADDR --nodes-only"), 2, "critical: lost");
        // The log does not show whether an EXPIRE has shortened a life.
        if !command.starts_with("EXPIRE") {
            replica.catch_up(&node);
            replica.promote();
            node.kill_and_start();
            for node in [&node, &replica] {
                check(&idemctl(node, "status ADDR --nodes-only"), 2, "critical: lost");
            }
        }
    }
}

#[test]
fn each_setting_that_stops_begin_is_critical() {
    let node = Node::primary(options());
    let mut open = node.client();
    for (stop, kind, resume) in [
        ("CLIENT PAUSE 600000 WRITE", "client-pause", "CLIENT UNPAUSE"),
        ("CONFIG SET maxmemory 3", "memory", "CONFIG SET maxmemory 0"),
        (
            "CONFIG SET idem-max-ttl-ms 30",
            "ttl",
            "CONFIG SET idem-max-ttl-ms 604800000",
        ),
        (
            "CONFIG SET maxclients 2",
            "maxclients",
            "CONFIG SET maxclients 100",
        ),
    ] {
        assert_eq!(open.ask(stop).as_error(), None);
        wait_for_problem(&node, &format!("critical: {kind} on"));
        open.ask(resume);
        check(&idemctl(&node, "status ADDR --wait"), 0, "healthy");
    }
    assert_eq!(node.ask("DBSIZE"), ":0", "status writes nothing");
    assert!(
        node.ask("IDEM k BEGIN f o 2592000000")
            .contains("idem-max-ttl-ms")
    );
    open.call(&[b"SET", b"k", &vec![0; 200 << 10]]).unwrap();
    open.ask("CONFIG SET maxmemory 100kb");
    check(&idemctl(&node, "status ADDR"), 2, "critical: memory");

    // The reply to AUTH is that error too, and must not read as a wrong password.
    open.ask("CONFIG SET maxclients 1 requirepass secret");
    let status = format!("REDISCLI_AUTH=secret idemctl status {}", node.address);
    check(&run(shell(node.dir.path()).arg(status)), 1, "raise maxclients");
}

#[test]
#[ignore = "needs faketime"]
fn a_stopped_backup_fails_the_check_after_ten_minutes_until_the_operator_retires_it() {
    let mut node = Node::new("primary", with_shifted_clock(options(), "+0"));
    let clock = node.dir.path().join("clock");
    let let_pass = |seconds: u32| {
        let next = clock.with_extension("next");
        fs::write(&next, format!("+{seconds}")).unwrap();
        fs::rename(&next, &clock).unwrap();
    };
    let_pass(0);
    node.options = (node.options.clone())
        .through(
            ["env", "-u", "FAKETIME", "-u", "FAKETIME_DONT_FAKE_MONOTONIC"]
                .map(Into::into)
                .to_vec(),
        )
        .env("FAKETIME_TIMESTAMP_FILE", clock.to_str().unwrap())
        .env("FAKETIME_NO_CACHE", "1");
    node.start();
    let mut fetch = Command::new(binaries::walctl());
    fetch.args(["fetch", &node.address.to_string(), "--into"]);
    let backup = Daemon::start(fetch.arg(node.dir.path().join("backup")));
    wait_until("the backup has confirmed a state", || {
        node.info("backup_age_ms") != "-1"
    });
    drop(backup);

    let_pass(360);
    check(&idemctl(&node, "status ADDR"), 0, "notice: backup");
    let_pass(600);
    for line in ["status ADDR", "status ADDR --nodes-only"] {
        let status = idemctl(&node, line);
        check(&status, 2, "warning: backup");
        check(&status, 2, &format!("CONFIG RESETSTAT to {}", node.address));
    }
    assert_eq!(node.ask("CONFIG RESETSTAT"), "OK");
    check(&idemctl(&node, "status ADDR"), 0, "healthy");
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_full_disk_is_critical() {
    let mut node = Node::new("small", options());
    let disk = SmallDisk::mount(node.dir.path(), 24 << 20).unwrap();
    node.options = node.options.clone().through(disk.enter());
    node.start();
    fs::write(disk.host_path().join("filler"), vec![0; 24 << 20]).unwrap_err();
    let mut client = node.client();
    wait_until("a write is refused", || {
        let reply = client.call(&[b"SET", b"k", &vec![0; 512 << 10]]).unwrap();
        reply.as_error().is_some_and(|error| error.starts_with("MISCONF"))
    });
    check(&idemctl(&node, "status ADDR"), 2, "critical: full");
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_disk_without_inodes_is_named_as_the_cause() {
    let mut node = Node::new("small", options().option("wal-segment-bytes", "1mb"));
    let disk = SmallDisk::mount(node.dir.path(), 256 << 20).unwrap();
    node.options = node.options.clone().through(disk.enter());
    node.start();
    node.settle();
    disk.leave_inodes(1);
    check(&idemctl(&node, "status ADDR"), 0, "85% of its inodes");
    disk.leave_inodes(0);
    let mut client = node.client();
    wait_until("a write is refused", || {
        let reply = client.call(&[b"SET", b"k", &vec![0; 512 << 10]]).unwrap();
        reply.as_error().is_some_and(|error| error.starts_with("MISCONF"))
    });
    node.wait_for_log("the file system has no free inodes");
    assert_eq!(node.info("disk_available_inodes"), "0");
    check(&idemctl(&node, "status ADDR"), 2, "MiB free, but 0 free inodes");
    disk.leave_inodes(1000);
    wait_until("writes resume", || node.ask("SET k v") == "OK");
}

#[test]
#[ignore = "needs strace"]
fn a_stalled_sync_and_a_stalled_allocation_are_critical() {
    let stalled = [("wal", 1), ("housekeeping", 12 << 20)].map(|(thread, bytes)| {
        let node = Node::primary(options());
        let log = node.dir.path().join("strace");
        let stall = Strace::attach_thread(
            node.server().pid(),
            thread,
            &log,
            &["fdatasync:delay_enter=60000000"],
        );
        let mut client = node.client();
        client.send(&[b"SET", b"k", &vec![0; bytes]]).unwrap();
        (stall, client, node)
    });
    for (.., node) in &stalled {
        wait_for_problem(node, "critical: stalled");
    }
}

/// The second COMPLETE waits until the first result is spilled.
fn complete_large_results(client: &mut Client) {
    for key in ["a", "b"] {
        assert_eq!(
            client.ask(&format!("IDEM {key} BEGIN f o 600000")).as_error(),
            None
        );
    }
    let result = vec![0; 2 << 20];
    client
        .call(&[b"IDEM", b"a", b"COMPLETE", b"f", b"o", &result])
        .unwrap();
    client
        .send(&[b"IDEM", b"b", b"COMPLETE", b"f", b"o", &result])
        .unwrap();
}

#[test]
#[ignore = "needs strace"]
fn a_stalled_spill_is_critical() {
    let node = Node::primary(options().spilling());
    let log = node.dir.path().join("strace");
    let stall = "pwrite64:delay_enter=60000000";
    let _stall = Strace::attach_thread(node.server().pid(), "idem-results", &log, &[stall]);
    let mut client = node.client();
    complete_large_results(&mut client);
    wait_for_problem(&node, "critical: stalled");
}

#[test]
#[ignore = "needs strace"]
fn results_that_cannot_be_written_are_critical() {
    let node = Node::primary(options().spilling());
    let log = node.dir.path().join("strace");
    let fault = "pwrite64:error=ENOSPC";
    let _fault = Strace::attach_thread(node.server().pid(), "idem-results", &log, &[fault]);
    let mut client = node.client();
    complete_large_results(&mut client);
    wait_for_problem(&node, "critical: full");
}

#[test]
fn a_paused_member_is_a_problem_before_the_cluster_has_noticed_it() {
    let cluster = Cluster::three(&options());
    let primary = cluster.primary();
    let [paused, _] = cluster.others(primary);
    cluster[paused].pause();
    let status = idemctl(&cluster[primary], "status ADDR");
    check(&status, 2, &format!("on {}", cluster[paused].address));
}

#[test]
fn a_wait_names_its_reason_at_once_and_only_once() {
    let stopped = Node::new("stopped", options());
    for command in ["status ADDR --wait", "shards create ADDR"] {
        let output = idemctl(&stopped, &format!("{command} --timeout 1s"));
        check(
            &output,
            1,
            "start the server, or check the address. Gave up after",
        );
        assert_eq!(output.stderr.matches("waiting: ").count(), 1, "{output:?}");
    }
}

#[test]
fn monitoring_sees_differences_and_the_guide_rotates_a_password_for_good() {
    let site = Site::create();
    let mut nodes = Cluster::nodes(&options());
    for node in &mut nodes {
        let users = node.dir.path().join("users.acl");
        fs::copy(site.dir.path().join("users.acl"), &users).unwrap();
        let options = node.options.clone().option("users-file", users);
        node.options = options
            .option("cluster-secret-file", &site.secret_file)
            .login("tester", "tester");
    }
    let mut cluster = Cluster::of(nodes).start();
    let dir = site.dir.path();
    let addresses = cluster.addresses().map(|address| address.to_string());
    let status = |flags: &str| {
        let line = format!(
            "REDISCLI_AUTH=CHANGE-monitoring idemctl status {} --user monitoring {flags}",
            addresses[0]
        );
        run(shell(dir).arg(line))
    };
    check(&status("--wait"), 0, "healthy");

    cluster[2].ask("CONFIG SET idem-max-ttl-ms 86400000");
    let [a, b, c] = &addresses;
    check(&status(""), 2, "idem-max-ttl-ms differs: 604800000 on ");
    check(
        &status("--wait --timeout 3s"),
        2,
        &format!("86400000 on {c}. Waiting does not end this."),
    );
    check(&status("--wait --allow-differences"), 0, "healthy");
    let failover = format!("REDISCLI_AUTH=tester idemctl failover {a} --user tester");
    check(&run(shell(dir).arg(failover)), 0, "idem-max-ttl-ms differs");
    cluster[2].ask("CONFIG SET idem-max-ttl-ms 604800000");

    for change in ["+get", "resetpass >other", ">second"] {
        cluster[1].ask(&format!("ACL SETUSER payments {change}"));
        check(&status(""), 2, &format!("warning: users on {b}"));
        check(&status(""), 2, &format!("warning: unsaved-users on {b}"));
        cluster[1].ask("ACL LOAD");
    }
    // The order of the rules is no difference.
    cluster[1].ask("ACL SETUSER payments +idem; ACL SAVE");
    check(&status("--wait"), 0, "healthy");
    let seen = cluster[0].ask("AUTH monitoring CHANGE-monitoring; INFO comparison");
    assert!(seen.contains("passwords_keyed_digests") && !seen.contains("passwords_digest"));
    let file = cluster[0].dir.path().join("users.acl");
    let moved = dir.join("moved");
    fs::rename(&file, &moved).unwrap();
    check(&status(""), 2, "a restart would fail");
    fs::rename(&moved, &file).unwrap();

    // ACL SAVE has replaced the old password with its digest, so a rule removes it.
    for (rule, old_login) in [(">NEW", "OK"), ("<CHANGE-payments", "-WRONGPASS")] {
        for node in &cluster.nodes {
            let file = node.dir.path().join("users.acl");
            let users = fs::read_to_string(&file).unwrap();
            let line = users
                .lines()
                .find(|line| line.starts_with("user payments "))
                .unwrap();
            fs::write(&file, users.replace(line, &format!("{line} {rule}"))).unwrap();
        }
        for node in &cluster.nodes {
            wait_until("the node has reloaded its users", || {
                node.ask("AUTH payments NEW") == "OK"
                    && node.ask("AUTH payments CHANGE-payments").starts_with(old_login)
            });
        }
    }
    check(&status("--wait"), 0, a);
    cluster[2].kill_and_start();
    assert_eq!(cluster[2].ask("AUTH payments NEW"), "OK");
    assert!(
        cluster[2]
            .ask("AUTH payments CHANGE-payments")
            .contains("WRONGPASS")
    );

    check(&status("--wait"), 0, "healthy");
    cluster[2].ask("ACL SETUSER monitoring resetpass >other");
    check(&status(""), 2, &format!("unverified on {c}"));
}

#[test]
fn config_set_suggests_a_name() {
    let node = Node::primary(options());
    assert!(
        node.ask("CONFIG SET max-memory 1gb")
            .ends_with("did you mean maxmemory?")
    );
}
