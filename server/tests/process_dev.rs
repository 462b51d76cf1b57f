//! `idemd --dev`.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use tempfile::tempdir;

use crate::support::{Server, field};

const ACQUIRED: &str = "*1\r\n$8\r\nacquired\r\n";

/// The operation is an hour old, so a new server with a horizon would not grant it.
const BEGIN_OLD: &str = "IDEM old BEGIN print owner 86400000 HOLD 60000 KEEP AGE 3600000";

/// `home` is both the working directory and the place for temporary files.
fn spawn(home: &Path, flags: &[&str]) -> Server {
    let mut command = Command::new(env!("CARGO_BIN_EXE_idemd"));
    command
        .arg("--dev")
        .args(flags)
        .env("TMPDIR", home)
        .current_dir(home);
    Server::run(command)
}

fn start(home: &Path) -> Server {
    spawn(home, &["--port", "0"]).wait_ready()
}

fn is_empty(dir: &Path) -> bool {
    dir.read_dir().unwrap().next().is_none()
}

fn deployment(server: &Server) -> String {
    let mut client = server.connect();
    client.command(&[b"DEPLOYMENT"]);
    client.bulk()
}

#[test]
fn the_printed_command_works_and_ctrl_c_removes_the_data() {
    let home = tempdir().unwrap();
    let server = start(home.path());
    assert!(server.address.ip().is_loopback());
    assert!(Path::new(field(&server.ready, "dir")).starts_with(home.path()));

    let program = format!("redis-cli -h 127.0.0.1 -p {} ", server.address.port());
    let line = server.logged(&program);
    let (_, command) = line.split_once(&program).unwrap();
    server.connect().check(command, ACQUIRED);

    server.signal(Signal::INT);
    let exited = server.wait();
    exited.check(0, &["temporary", &format!("redis://{}", server.address)]);
    assert_eq!(exited.stdout.lines().count(), 1, "{exited:?}");
    assert!(is_empty(home.path()));
}

#[test]
fn a_restart_forgets_the_records_but_keeps_the_deployment_id() {
    let home = tempdir().unwrap();
    let first = start(home.path());
    first.connect().check(BEGIN_OLD, ACQUIRED);
    let id = deployment(&first);
    first.kill();

    let second = start(home.path());
    second.connect().check(BEGIN_OLD, ACQUIRED);
    assert_eq!(deployment(&second), id);

    let ordinary = Server::start(&home.path().join("ordinary"), &[]);
    ordinary.connect().check(BEGIN_OLD, "*1\r\n$7\r\npending\r\n");
    assert_ne!(deployment(&ordinary), id);
}

#[test]
fn the_largest_results_fit_the_small_files_and_are_synced() {
    let home = tempdir().unwrap();
    let server = start(home.path());
    let mut client = server.connect();
    client.check(
        "CONFIG GET appendfsync",
        "*2\r\n$11\r\nappendfsync\r\n$6\r\nalways\r\n",
    );
    client.check(
        "CONFIG GET wal-segment-bytes",
        "*2\r\n$17\r\nwal-segment-bytes\r\n$7\r\n8388608\r\n",
    );

    let result = "r".repeat(4 << 20);
    for key in ["a", "b", "c", "d", "e"] {
        let begin = format!("IDEM {key} BEGIN print owner 86400000");
        client.check(&begin, ACQUIRED);
        client.command(&["IDEM", key, "COMPLETE", "print", "owner", &result].map(str::as_bytes));
        client.expect(b":1\r\n");
        client.check(&begin, "*2\r\n$9\r\ncompleted\r\n");
        assert!(client.bulk() == result);
    }
    server.terminate().check(0, &[]);
    assert!(is_empty(home.path()));
}

#[test]
fn a_busy_port_names_the_flag_and_leaves_no_directory() {
    let home = tempdir().unwrap();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port().to_string();
    spawn(home.path(), &["--port", &port])
        .wait()
        .check(1, &[&port, "--port"]);
    assert!(is_empty(home.path()));
}

#[test]
fn the_default_port_is_7379() {
    let home = tempdir().unwrap();
    // No machine has this address, so the error shows the port, and the test does not occupy it.
    let server = spawn(home.path(), &["--bind", "192.0.2.77", "--protected-mode", "no"]);
    server.wait().check(1, &["192.0.2.77:7379"]);
}

#[test]
fn flags_for_real_data_and_for_other_nodes_are_refused() {
    let home = tempdir().unwrap();
    for [flag, value] in [
        ["--dir", "data"],
        ["--config", "idemd.toml"],
        ["--replicaof", "127.0.0.1:1"],
        ["--cluster-nodes", "127.0.0.1:1,127.0.0.1:2,127.0.0.1:3"],
        ["--cluster-enabled", "yes"],
        ["--witness", "yes"],
    ] {
        spawn(home.path(), &[flag, value])
            .wait()
            .check(2, &["--dev", flag]);
    }
    spawn(home.path(), &["--bind", "0.0.0.0"])
        .wait()
        .check(2, &["without a password"]);
    assert!(is_empty(home.path()));
}
