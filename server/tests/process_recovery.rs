//! Recovery in the real binary: the recovered state, the warnings, and the logs that the server refuses.

use crate::support::{Server, arguments, contents, field, run, text};
use rustix::process::Signal;

#[test]
fn acknowledged_writes_survive_a_kill() {
    for policy in ["always", "everysec"] {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(dir.path(), &["--appendfsync", policy]);
        let mut client = server.connect();
        for key in 0..50 {
            client.check(&format!("IDEM {key} BEGIN f o 60000"), "*1\r\n$8\r\nacquired\r\n");
        }
        server.kill();
        let server = Server::start(dir.path(), &["--appendfsync", policy]);
        assert_eq!(field(&server.ready, "records"), "51", "{policy}");
        let mut client = server.connect();
        for key in 0..50 {
            client.check(&format!("IDEM {key} BEGIN f o 60000"), "*1\r\n$7\r\npending\r\n");
        }
        assert_eq!(client.info("wal_epoch"), "2");
    }
}

#[test]
fn a_log_that_needs_more_databases_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.connect();
    client.check("SELECT 11", "+OK\r\n");
    client.check("SET k v", "+OK\r\n");
    server.terminate().check(0, &[]);
    let before = contents(dir.path());
    let name = text(dir.path());
    run(&arguments(&name, &["--databases", "11"])).check(2, &["databases", "--databases 12"]);
    assert_eq!(contents(dir.path()), before);
    let server = Server::start(dir.path(), &["--databases", "12"]);
    server.connect().check("DBSIZE", ":0\r\n");
}

#[test]
fn a_damaged_log_is_refused_and_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.connect();
    client.check("SET first value-of-the-first", "+OK\r\n");
    client.check("SET second value", "+OK\r\n");
    server.terminate().check(0, &[]);
    let segment = dir.path().join("wal").join(format!("{:020}.wal", 0));
    let mut bytes = std::fs::read(&segment).unwrap();
    let at = bytes
        .windows(18)
        .position(|window| window == b"value-of-the-first")
        .unwrap();
    bytes[at] ^= 1;
    std::fs::write(&segment, &bytes).unwrap();
    let before = contents(dir.path());
    let name = text(dir.path());
    let ended = run(&arguments(&name, &[]));
    ended.check(
        3,
        &[
            "refused: ROT",
            "offset",
            "lsn",
            "crc",
            "walctl verify",
            "nothing was changed",
            &format!("walctl repair {name}"),
            "backup",
        ],
    );
    assert_eq!(ended.stderr.matches("expected crc").count(), 1);
    assert_eq!(contents(dir.path()), before);
}

fn lines_with(log: &str, words: &str) -> usize {
    log.lines().filter(|line| line.contains(words)).count()
}

#[test]
fn each_recovery_warning_is_logged_once() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    server.connect().check("SET first value-of-the-first", "+OK\r\n");
    server.terminate().check(0, &[]);
    // Damage one copy of the segment header, and add a file that only looks like a snapshot.
    let segment = dir.path().join("wal").join(format!("{:020}.wal", 0));
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[20] ^= 1;
    std::fs::write(&segment, &bytes).unwrap();
    std::fs::write(dir.path().join("snap").join("mine.snap"), "keep me").unwrap();
    let warnings = [
        "WARN only one copy of the segment header is valid; file wal/00000000000000000000.wal",
        "WARN not a valid snapshot name; the file is ignored; file snap/mine.snap",
    ];
    let ended = Server::start(dir.path(), &[]).terminate();
    ended.check(0, &["CLEAN"]);
    for words in warnings {
        assert_eq!(lines_with(&ended.stderr, words), 1, "{words} in {}", ended.stderr);
    }
    // A refused start logs the warnings too, because the operator needs the full picture.
    let mut bytes = std::fs::read(&segment).unwrap();
    let at = bytes.windows(5).position(|window| window == b"first").unwrap();
    bytes[at] ^= 1;
    std::fs::write(&segment, &bytes).unwrap();
    let ended = run(&arguments(&text(dir.path()), &[]));
    ended.check(3, &["refused: ROT"]);
    for words in warnings {
        assert_eq!(lines_with(&ended.stderr, words), 1, "{words} in {}", ended.stderr);
    }
}

#[test]
fn a_signal_during_recovery_stops_the_server_cleanly() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    server.connect().check("SET k v", "+OK\r\n");
    server.kill();
    let before = contents(dir.path());
    // Recovery scans the newest segment to its end, so a huge sparse tail keeps it busy until the signal arrives.
    let path = dir.path().join("wal").join(format!("{:020}.wal", 0));
    let segment = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    let length = segment.metadata().unwrap().len();
    segment.set_len(64 << 30).unwrap();
    for signal in [Signal::TERM, Signal::INT] {
        let name = text(dir.path());
        let server = Server::spawn(&arguments(&name, &[]));
        server.logged("reading the log in");
        server.signal(Signal::HUP);
        server.logged("received SIGHUP");
        server.signal(signal);
        let ended = server.wait();
        ended.check(0, &["stopped while the log was being read"]);
        assert_eq!(ended.stdout, "", "the server printed no ready line");
        assert_eq!(segment.metadata().unwrap().len(), 64 << 30);
    }
    segment.set_len(length).unwrap();
    assert_eq!(contents(dir.path()), before);
    let server = Server::start(dir.path(), &[]);
    server.connect().check("GET k", "$1\r\nv\r\n");
    server.terminate().check(0, &["the log is clean"]);
}

#[test]
fn junk_at_the_end_is_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    server.connect().check("SET k v", "+OK\r\n");
    server.kill();
    let segment = dir.path().join("wal").join(format!("{:020}.wal", 0));
    let mut bytes = std::fs::read(&segment).unwrap();
    let end = bytes.len();
    bytes[end - 16..].copy_from_slice(b"not a log record");
    std::fs::write(&segment, &bytes).unwrap();
    let server = Server::start(dir.path(), &[]);
    server.logged("TORN_TAIL");
    server.connect().check("GET k", "$1\r\nv\r\n");
}
