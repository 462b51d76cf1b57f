//! `idemd --dev`. The flag excludes `--dir`, which a `Node` always sets, so these tests run the program directly.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;

use idem_harness::process::{Daemon, Ready, ready};
use rustix::process::Signal;
use tempfile::tempdir;

use crate::support::{Client, IDEMD, options, start, wait};

const ACQUIRED: &str = "*1\r\n$8\r\nacquired\r\n";

/// The operation is an hour old, so a new server with a horizon would not grant it.
const BEGIN_OLD: &str = "IDEM old BEGIN print owner 86400000 HOLD 60000 KEEP AGE 3600000";

/// `home` is both the working directory and the place for temporary files.
fn spawn(home: &Path, flags: &[&str]) -> Daemon {
    let mut command = Command::new(IDEMD);
    command
        .arg("--dev")
        .args(flags)
        .env("TMPDIR", home)
        .current_dir(home);
    Daemon::start(&mut command)
}

fn start_dev(home: &Path) -> (Daemon, Ready) {
    let server = spawn(home, &["--port", "0"]);
    let ready = Ready::parse(&server.ready_line()).unwrap();
    (server, ready)
}

fn is_empty(dir: &Path) -> bool {
    dir.read_dir().unwrap().next().is_none()
}

fn deployment(address: SocketAddr) -> String {
    let mut client = Client::connect(address);
    client.command(&[b"DEPLOYMENT"]);
    client.bulk()
}

#[test]
fn the_printed_command_works_and_ctrl_c_removes_the_data() {
    let home = tempdir().unwrap();
    let (server, ready) = start_dev(home.path());
    assert!(ready.address.ip().is_loopback());
    assert!(Path::new(ready::field(&ready.line, "dir").unwrap()).starts_with(home.path()));

    let program = format!("redis-cli -h 127.0.0.1 -p {} ", ready.address.port());
    let line = server.logged(&program);
    let (_, command) = line.split_once(&program).unwrap();
    Client::connect(ready.address).check(command, ACQUIRED);

    server.signal(Signal::INT);
    let exited = wait(&server);
    exited.check(0, &["temporary", &format!("redis://{}", ready.address)]);
    assert_eq!(exited.stdout, "", "stdout has the ready line only");
    assert!(is_empty(home.path()));
}

#[test]
fn a_restart_forgets_the_records_but_keeps_the_deployment_id() {
    let home = tempdir().unwrap();
    let (first, ready) = start_dev(home.path());
    Client::connect(ready.address).check(BEGIN_OLD, ACQUIRED);
    let id = deployment(ready.address);
    drop(first);

    let (_second, ready) = start_dev(home.path());
    Client::connect(ready.address).check(BEGIN_OLD, ACQUIRED);
    assert_eq!(deployment(ready.address), id);

    let ordinary = start(options());
    Client::connect(ordinary.address).check(BEGIN_OLD, "*1\r\n$7\r\npending\r\n");
    assert_ne!(deployment(ordinary.address), id);
}

#[test]
fn the_largest_results_fit_the_small_files_and_are_synced() {
    let home = tempdir().unwrap();
    let (server, ready) = start_dev(home.path());
    let mut client = Client::connect(ready.address);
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
    server.signal(Signal::TERM);
    wait(&server).check(0, &[]);
    assert!(is_empty(home.path()));
}

#[test]
fn a_busy_port_names_the_flag_and_leaves_no_directory() {
    let home = tempdir().unwrap();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port().to_string();
    wait(&spawn(home.path(), &["--port", &port])).check(1, &[&port, "--port"]);
    assert!(is_empty(home.path()));
}

#[test]
fn the_default_port_is_7379() {
    let home = tempdir().unwrap();
    // No machine has this address, so the error shows the port, and the test does not occupy it.
    let server = spawn(home.path(), &["--bind", "192.0.2.77", "--protected-mode", "no"]);
    wait(&server).check(1, &["192.0.2.77:7379"]);
}

#[test]
fn flags_for_real_data_and_for_other_nodes_are_refused() {
    let home = tempdir().unwrap();
    for [flag, value] in [
        ["--dir", "data"],
        ["--config", "idemd.toml"],
        ["--replicaof", "127.0.0.1:1"],
        ["--cluster-nodes", "127.0.0.1:1,127.0.0.1:2,127.0.0.1:3"],
        ["--shard", "yes"],
        ["--witness", "yes"],
    ] {
        wait(&spawn(home.path(), &[flag, value])).check(64, &["--dev", flag]);
    }
    wait(&spawn(home.path(), &["--bind", "0.0.0.0"])).check(64, &["without a password"]);
    assert!(is_empty(home.path()));
}
