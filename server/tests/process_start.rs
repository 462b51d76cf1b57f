//! Start and shutdown of the real binary: the ready line, exit codes, and the state after a shutdown.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use crate::support::{
    Client, Exited, IDEMD, check_refused, connect, contents, node, options, start, text, wait,
};
use idem_harness::nodes::Node;
use idem_harness::process::{Daemon, program};
use rustix::process::Signal;

/// Runs `idemd` with exactly these arguments until it exits.
fn run(arguments: &[&str]) -> Exited {
    wait(&Daemon::start(Command::new(IDEMD).args(arguments)))
}

/// A node for the directory `data`, which has not started yet.
fn node_in(data: impl AsRef<Path>) -> Node {
    Node::with_data(data.as_ref(), options())
}

#[test]
fn the_ready_line_and_a_clean_stop() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("a b").join("data");
    let mut server = node_in(&dir);
    // The ready line must show the port that the kernel has chosen.
    server.options = server.options.clone().fixed_layout().port(0);
    server.start();
    server.address = server.server().address();
    let ready = server.server().ready();
    assert!(ready.line.starts_with("ready addr=127.0.0.1:"), "{ready:?}");
    assert!(
        ready.line.ends_with(&format!(" dir={}", dir.display())),
        "{ready:?}"
    );
    assert_eq!(
        (ready.role.as_str(), ready.epoch, ready.lsn, ready.records),
        ("primary", 1, 73, 0)
    );
    assert!(ready.took.as_secs() < 20);
    use std::os::unix::fs::PermissionsExt;
    assert_eq!(
        std::fs::metadata(&dir).unwrap().permissions().mode() & 0o777,
        0o750
    );
    let mut client = connect(&server);
    client.check("IDEM k BEGIN f o 60000", "*1\r\n$8\r\nacquired\r\n");
    client.check("IDEM k COMPLETE f o done", ":1\r\n");
    server.server().sigterm();
    let ended = wait(server.server().daemon());
    ended.check(0, &["the log is clean"]);
    assert_eq!(ended.stdout, "", "stdout has the ready line only");
    assert_eq!(client.rest(), b"", "the connection is closed");

    server.start();
    server.address = server.server().address();
    server.wait_for_log(" CLEAN");
    assert_eq!(server.server().ready().epoch, 2);
    assert_eq!(server.server().ready().records, 3);
    let mut client = connect(&server);
    client.check(
        "IDEM k BEGIN f p 60000",
        "*2\r\n$9\r\ncompleted\r\n$4\r\ndone\r\n",
    );
    client.check("TYPE k", "+string\r\n");
}

#[test]
fn writes_acknowledged_during_shutdown_are_recovered() {
    let mut server = start(options());
    let mut client = connect(&server);
    for key in 0..100 {
        client.command(&[b"SET", format!("key{key}").as_bytes(), b"value"]);
    }
    // The signal could otherwise overtake all writes, and the test would prove nothing.
    client.expect(b"+OK\r\n");
    server.stop();
    // Commands that the server did not read get no reply.
    let answered = 1 + client.rest().len() / b"+OK\r\n".len();
    server.start();
    let mut client = connect(&server);
    for key in 0..answered {
        client.check(&format!("GET key{key}"), "$5\r\nvalue\r\n");
    }
}

#[test]
fn sigint_stops_cleanly_even_with_a_second_signal() {
    let server = start(options());
    // A client that never reads must not block the shutdown.
    let mut slow = connect(&server);
    slow.command(&[b"SET", b"big", &vec![b'x'; 4 << 20]]);
    slow.expect(b"+OK\r\n");
    for _ in 0..16 {
        slow.command(&[b"GET", b"big"]);
    }
    connect(&server).check("PING", "+PONG\r\n");
    server.server().signal(Signal::INT);
    server.wait_for_log("stopping");
    server.server().signal(Signal::INT);
    wait(server.server().daemon()).check(0, &["second signal", "the log is clean"]);
}

#[test]
fn a_second_server_on_the_same_directory_is_refused() {
    let server = start(options());
    // A running server stores its committed floor at any time.
    server.pause();
    let before = contents(&server.data);
    let name = text(&server.data);
    let mut second = node_in(&server.data);
    check_refused(&second, 4, &[&name, "in use by another process"]);
    // The lock error takes precedence over the port conflict.
    second.options = second.options.clone().port(server.address.port());
    check_refused(&second, 4, &[&name]);
    assert_eq!(contents(&server.data), before);
    server.resume();
    connect(&server).check("PING", "+PONG\r\n");
}

#[test]
fn a_port_in_use_changes_nothing() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("data");
    let ended = run(&["--dir", &text(&dir), "--port", &port, "--auto-init", "yes"]);
    ended.check(1, &["cannot listen on 127.0.0.1:", &port]);
    assert!(!dir.exists());
}

#[test]
fn a_path_that_cannot_be_a_directory_is_refused() {
    let parent = tempfile::tempdir().unwrap();
    let file = parent.path().join("file");
    std::fs::write(&file, "keep me").unwrap();
    check_refused(&node_in(&file), 2, &["dir: ", "not a directory"]);
    check_refused(&node_in(file.join("below")), 2, &["dir: ", "not a directory"]);
    assert_eq!(std::fs::read(&file).unwrap(), b"keep me");
    // Even root cannot create a directory in /proc, so this simulates a missing write permission.
    check_refused(
        &node_in("/proc/idemd-test"),
        1,
        &["cannot create the data directory /proc/idemd-test"],
    );
}

#[test]
fn a_directory_that_may_be_a_backup_is_refused() {
    let server = node(options());
    std::fs::create_dir(&server.data).unwrap();
    // A symlink to itself fails each lookup, also for root.
    std::os::unix::fs::symlink("backup.txt", server.data.join("backup.txt")).unwrap();
    check_refused(&server, 1, &["cannot access"]);
}

#[test]
fn an_unwritable_directory_is_refused() {
    // Root ignores permissions, but cannot create files in sysfs.
    let dir = "/sys/kernel";
    let before: Vec<_> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    check_refused(&node_in(dir), 1, &[dir]);
    let after: Vec<_> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(before, after);
}

#[test]
fn invalid_options_are_refused() {
    let parent = tempfile::tempdir().unwrap();
    let dir = text(&parent.path().join("data"));
    let file = text(&parent.path().join("idemd.toml"));
    std::fs::write(&file, "").unwrap();
    for (extra, words) in [
        (vec!["--bind", "0.0.0.0"], vec!["bind", "--protected-mode no"]),
        (
            vec!["--proto-max-bulk-len", "64mb"],
            vec!["proto-max-bulk-len", "client-query-buffer-limit"],
        ),
    ] {
        let flags = [&["--dir", &dir], extra.as_slice()].concat();
        run(&flags).check(64, &words);
        run(&[flags.as_slice(), &["--config", &file]].concat()).check(64, &words);
    }
    std::fs::write(&file, "proto-max-bulk-len = \"64mb\"").unwrap();
    run(&["--dir", &dir, "--config", &file]).check(2, &["client-query-buffer-limit"]);
    run(&["--dir", &dir, "--config", "/no/such/file"]).check(2, &["/no/such/file"]);
    // This flag would be right for the directory of a cluster node.
    run(&["--dir", &dir, "--witness"]).check(2, &["witness", "not a cluster node"]);
    for (flag, value, words) in [
        ("--no-such-option", "1", "unexpected"),
        ("--port", "x", "`x`"),
        ("--wal-segment-bytes", "1kb", "1mb"),
    ] {
        run(&["--dir", &dir, flag, value]).check(64, &[flag, words]);
    }
    assert!(!Path::new(&dir).exists());
}

#[test]
fn with_auto_init_each_new_log_has_a_warning_whether_or_not_its_directory_exists() {
    let parent = tempfile::tempdir().unwrap();
    std::fs::create_dir(parent.path().join("unmounted")).unwrap();
    for name in ["unmounted", "mistyped", "mistyped-parent/data"] {
        let mut server = node_in(parent.path().join(name));
        server.start();
        assert!(server.wait_for_log("Starting an empty log.").contains("WARN"));
        server.kill_and_start();
        assert_eq!(server.logs().matches("Starting an empty log.").count(), 1);
    }
    let mut voter = node(options());
    let nodes = format!("{},127.0.0.1:1,127.0.0.1:2", voter.cluster_address());
    voter.options = voter.options.clone().option("cluster-nodes", nodes);
    voter.start();
    voter.wait_for_log("has no log; if the path is wrong");
}

#[test]
fn protected_mode_can_be_switched_off() {
    let server = start(options().option("bind", "0.0.0.0").option("protected-mode", "no"));
    server.wait_for_log("WARN listening on 0.0.0.0");
    Client::connect(([127, 0, 0, 1], server.address.port()).into()).check("PING", "+PONG\r\n");
}

#[test]
#[ignore = "needs IPv6"]
fn gate_all_addresses_include_ipv4_and_an_ipv6_host_may_have_brackets() {
    let server = start(options().option("bind", "[::]").option("protected-mode", "no"));
    let port = server.address.port();
    let mut client = Client::connect(([127, 0, 0, 1], port).into());
    client.check("PING", "+PONG\r\n");
    client.send(b"CLIENT INFO\r\n");
    assert!(!client.bulk().contains("::ffff:"));
    let mut client = Client::connect((std::net::Ipv6Addr::LOCALHOST, port).into());
    client.check("REPLICAOF [::1] 1", "+OK\r\n");
}

#[test]
fn help_version_and_generated_files() {
    let help = run(&["--help"]);
    assert_eq!((help.code, help.stderr.as_str()), (Some(0), ""));
    assert!(
        help.stdout.contains("--maxmemory-policy") && help.stdout.contains("[default: noeviction]"),
        "{}",
        help.stdout
    );
    let short = run(&["-h"]).stdout;
    assert!(short.contains("--dir"), "{short}");
    assert!(
        short.contains("--replicaof") && short.matches("\n      --").count() == 13,
        "{short}"
    );
    let version = run(&["--version"]);
    assert_eq!(
        version.stdout.trim(),
        format!("idemd {}", env!("CARGO_PKG_VERSION"))
    );
    assert!(help.stdout.contains("--generate"), "{}", help.stdout);
    let completions = run(&["--generate", "completions-bash"]).stdout;
    for words in ["--maxmemory-policy", "noeviction volatile-ttl", "text json"] {
        assert!(completions.contains(words), "{words}");
    }
    assert!(run(&["--generate", "man"]).stdout.contains("maxmemory"));
    run(&["--generate", "poetry"]).check(64, &["poetry"]);
}

#[test]
fn flags_override_the_config_file() {
    let parent = tempfile::tempdir().unwrap();
    let file = parent.path().join("idemd.toml");
    let text = format!(
        "dir = \"{}\"\nport = 1\ndatabases = 3\n",
        parent.path().join("data").display()
    );
    std::fs::write(&file, text).unwrap();
    let path = file.display().to_string();
    let server = start(options().option("config", &path));
    let mut client = connect(&server);
    client.check("SELECT 2", "+OK\r\n");
    client.check("SELECT 3", "-ERR DB index is out of range\r\n");
    assert_eq!(client.info("config_file"), path);
    assert!(!parent.path().join("data").exists(), "the flag wins");
}

/// An operator restores files under a running server. The server must not acknowledge writes that a restart cannot
/// find.
#[test]
fn the_server_exits_when_its_log_is_replaced() {
    let mut server = start(options());
    let mut client = connect(&server);
    client.check("SET before 1", "+OK\r\n");
    let (wal, aside) = (server.data.join("wal"), server.data.join("aside"));
    std::fs::rename(&wal, &aside).unwrap();
    std::fs::create_dir(&wal).unwrap();
    for entry in std::fs::read_dir(&aside).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), wal.join(entry.file_name())).unwrap();
    }
    client.send(b"SET after 1\r\n");
    assert_eq!(client.rest(), b"", "the write is not acknowledged");
    wait(server.server().daemon()).check(
        1,
        &[
            "FATAL",
            "removed, replaced or truncated while the server was writing it",
        ],
    );
    server.start();
    connect(&server).check("GET before", "$1\r\n1\r\n");
}

/// The segment is already synced and has its proof frame, so only the next rotation can notice that it is missing.
#[test]
fn the_server_exits_at_rotation_when_the_previous_segment_is_missing() {
    let mut server = start(options());
    let mut client = connect(&server);
    let set = |client: &mut Client, bytes: usize| client.command(&[b"SET", b"k", &vec![b'v'; bytes]]);
    set(&mut client, 600_000);
    client.expect(b"+OK\r\n");
    let segment = server.data.join("wal/00000000000000000000.wal");
    let aside = server.data.join("aside.wal");
    std::fs::rename(&segment, &aside).unwrap();
    set(&mut client, 700_000);
    assert_eq!(client.rest(), b"", "the write is not acknowledged");
    wait(server.server().daemon()).check(1, &["FATAL", "removed, replaced or truncated"]);
    std::fs::rename(&aside, &segment).unwrap();
    server.start();
    connect(&server).check("STRLEN k", ":600000\r\n");
}

#[test]
fn the_server_exits_when_its_log_is_truncated() {
    let server = start(options());
    let mut client = connect(&server);
    client.check("SET before 1", "+OK\r\n");
    let segment = std::fs::OpenOptions::new()
        .write(true)
        .open(server.data.join("wal/00000000000000000000.wal"))
        .unwrap();
    segment.set_len(8192).unwrap();
    client.send(b"SET after 1\r\n");
    assert_eq!(client.rest(), b"", "the write is not acknowledged");
    wait(server.server().daemon()).check(1, &["FATAL", "removed, replaced or truncated"]);
}

/// The commands span many reads and time slices.
#[test]
fn commands_received_before_shutdown_are_answered() {
    const COMMANDS: usize = 5000;
    let server = start(options());
    let mut client = connect(&server);
    client.check("PING", "+PONG\r\n");
    server.server().signal(Signal::STOP);
    // On loopback, sent bytes arrive immediately, up to the socket buffer size of at least 64 KiB.
    client.send(&b"SET k v\r\n".repeat(COMMANDS));
    server.server().sigterm();
    server.resume();
    assert_eq!(client.rest().len(), COMMANDS * b"+OK\r\n".len());
    server.stop();
    server.wait_for_log("the log is clean");
}

#[test]
fn sighup_is_logged_and_ends_nothing() {
    let server = start(options());
    let mut client = connect(&server);
    server.server().signal(Signal::HUP);
    server.wait_for_log("received SIGHUP");
    client.check("SET k v", "+OK\r\n");
    server.stop();
    server.wait_for_log("the log is clean");
    assert_eq!(server.logs().matches("SIGHUP").count(), 1);
}

/// No input makes the server panic, so the test runs itself as a child process with the server's hook.
#[test]
fn a_panic_in_a_thread_or_task_ends_the_process() {
    const PLACE: &str = "IDEM_TEST_PANIC_IN";
    if let Ok(place) = std::env::var(PLACE) {
        let _flush = idem_server::os::logging::start_queue();
        idem_server::os::exit::exit_on_panic();
        if place == "thread" {
            let _ = std::thread::spawn(|| panic!("deliberate")).join();
        } else {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let _ = runtime.block_on(runtime.spawn(async { panic!("deliberate") }));
        }
        return;
    }
    for place in ["thread", "task"] {
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.args(["--nocapture", "a_panic_in_a_thread_or_task_ends_the_process"]);
        let child = program::run(test.env(PLACE, place), b"");
        assert_eq!(child.code, Some(1), "{child:?}");
        assert!(child.stderr.contains("deliberate\n") && child.stderr.contains("FATAL a thread panicked"));
    }
}

/// Cargo ignores the setting for tests, so no other test would notice that release builds cannot catch a panic.
#[test]
fn no_profile_aborts_on_panic() {
    let manifest: toml_edit::DocumentMut = include_str!("../../Cargo.toml").parse().unwrap();
    for (name, profile) in manifest["profile"].as_table().unwrap() {
        assert!(profile.get("panic").is_none(), "profile {name} sets `panic`");
    }
}
