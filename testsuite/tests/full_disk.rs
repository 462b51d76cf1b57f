//! On a full disk, the server rejects writes with MISCONF and still answers reads. Writes resume when space is free.
//!
//! Method: the server runs on a small tmpfs in a private mount namespace. The test fills and empties it through
//! `/proc/PID/root`. Syncs cannot fail on a tmpfs; `strace.rs` and `strace_writes.rs` cover failing syncs and writes.

use std::fs;
use std::io::Write;
use std::path::Path;

use idem_protocol::resp::value::Value;
use idem_testsuite::ledger::{Ledger, StepError};
use idem_testsuite::process::namespace::SmallDisk;
use idem_testsuite::process::{Client, Idemd, IdemdOptions};
use idem_testsuite::require::not_permitted;
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::wait_until;

const MIB: u64 = 1 << 20;
/// A result that fills a segment of 1 MiB in a few steps.
const LARGE: usize = 100_000;

struct Fixture {
    dir: TestDir,
    disk: SmallDisk,
    ledger: Ledger,
}

impl Fixture {
    fn new(name: &str, bytes: u64) -> Option<Fixture> {
        let dir = TestDir::new(name, 1);
        match SmallDisk::mount(dir.path(), bytes) {
            Ok(disk) => Some(Fixture {
                dir,
                disk,
                ledger: Ledger::default(),
            }),
            Err(reason) => {
                not_permitted(name, &reason);
                None
            }
        }
    }

    fn options(&self) -> IdemdOptions {
        // The log stays too short for an automatic snapshot.
        let options = IdemdOptions::default()
            .option("wal-segment-bytes", "1mb")
            .option("wal-keep-bytes", "0");
        options.through(self.disk.enter())
    }

    fn start(&self) -> Idemd {
        Idemd::start(&self.dir.data(), &self.options())
    }

    /// Fills the disk to its last page.
    fn fill(&self) {
        let mut file =
            fs::File::create(self.disk.host_path().join("filler")).expect("the filler file can be created");
        let page = [0xAA; 4096];
        while file.write_all(&page).is_ok() {}
    }

    fn empty(&self) {
        fs::remove_file(self.disk.host_path().join("filler")).expect("the file exists");
    }

    fn files(&self) -> std::collections::BTreeMap<std::path::PathBuf, Vec<u8>> {
        let mut files = idem_testsuite::files::tree(&self.disk.host_path());
        files.retain(|path, _| path.file_name() != Some(Path::new("filler").as_os_str()));
        files
    }

    /// Writes large results, then small ones, until the server rejects both.
    fn write_until_refused(&mut self, client: &mut Client) {
        for result_bytes in [LARGE, 10] {
            match self.ledger.steps(client, result_bytes, 10_000) {
                Err(StepError::Refused(text)) => assert!(text.starts_with("MISCONF"), "{text}"),
                other => panic!("expected MISCONF on a full disk, got {other:?}"),
            }
        }
    }
}

#[test]
fn a_full_disk_refuses_writes_and_nothing_else() {
    let Some(mut fixture) = Fixture::new("full", 16 * MIB) else {
        return;
    };
    let server = fixture.start();
    let mut client = server.client();
    fixture.ledger.steps(&mut client, 10, 3).expect("there is space");
    let completed = fixture
        .ledger
        .completed_key()
        .expect("three operations are completed")
        .to_owned();
    for _ in 0..2 {
        fixture.fill();
        fixture.write_until_refused(&mut client);
        // The server still answers commands that write nothing.
        assert!(matches!(client.ask(&format!("GET {completed}")), Value::Bulk(_)));
        assert!(matches!(
            client.ask(&format!("IDEM {completed} INSPECT")),
            Value::Array(_)
        ));
        assert_eq!(
            client.ask(&format!("IDEM {completed} COMPLETE other other r")),
            Value::Int(0)
        );
        let conflict = Value::Array(vec![Value::Bulk(b"conflict".to_vec())]);
        assert_eq!(
            client.ask(&format!("IDEM {completed} BEGIN another owner 1000")),
            conflict
        );
        assert_eq!(client.ask("PING"), Value::Simple("PONG".into()));
        fixture.ledger.check(&mut client);
        fixture.empty();
        wait_until("writes succeed again", || {
            fixture.ledger.step(&mut client, LARGE).is_ok()
        });
    }
    fixture.ledger.check(&mut client);
    server.sigkill();
    drop(server);
    let server = fixture.start();
    fixture.ledger.check(&mut server.client());
    server.stop();
}

/// Restarts, rotations into spares and a clean stop all update `control`. None of them may need free space.
#[test]
fn a_server_with_spares_restarts_and_rotates_on_a_full_disk() {
    let Some(mut fixture) = Fixture::new("full-restart", 6 * MIB) else {
        return;
    };
    let server = fixture.start();
    wait_until("the segment and two spares exist", || {
        let lengths = fixture.files().into_values().map(|bytes| bytes.len() as u64);
        lengths.filter(|length| *length == MIB).count() == 3
    });
    fixture.fill();
    server.sigkill();
    drop(server);
    let server = fixture.start();
    fixture
        .ledger
        .steps(&mut server.client(), LARGE, 25)
        .expect("the spares have room");
    server.stop();
    let server = fixture.start();
    fixture.ledger.check(&mut server.client());
    server.stop();
}

/// A start on a full disk reports the bytes that it needs and changes no file. With free space, it recovers all writes.
#[test]
fn a_start_without_space_reports_the_bytes_needed() {
    let Some(mut fixture) = Fixture::new("full-start", 6 * MIB) else {
        return;
    };
    let server = fixture.start();
    let mut client = server.client();
    fixture.fill();
    fixture.write_until_refused(&mut client);
    // This record is smaller than EpochStart. Once it no longer fits, a start needs a new segment.
    while client.ask("SET k v") == Value::Simple("OK".into()) {}
    server.sigkill();
    drop(server);
    let before = fixture.files();
    let failure =
        Idemd::try_start(&fixture.dir.data(), &fixture.options()).expect_err("there is no room for a start");
    assert_eq!(failure.code(), 1, "{}", failure.stderr);
    assert!(
        failure.stderr.contains("bytes"),
        "the error states the bytes needed: {}",
        failure.stderr
    );
    assert!(fixture.files() == before, "nothing was changed");
    fixture.empty();
    let server = fixture.start();
    let mut client = server.client();
    fixture.ledger.check(&mut client);
    fixture
        .ledger
        .steps(&mut client, LARGE, 3)
        .expect("there is space again");
    server.stop();
}

/// The disk is smaller than one segment. The failed start must not leave large files that block the next attempt.
#[test]
fn a_first_start_without_space_reports_the_bytes_needed() {
    let Some(fixture) = Fixture::new("full-new", MIB / 2) else {
        return;
    };
    let failure = Idemd::try_start(&fixture.dir.data(), &fixture.options())
        .expect_err("the disk holds only half a segment");
    assert_eq!(failure.code(), 1, "{}", failure.stderr);
    assert!(
        failure.stderr.contains("bytes"),
        "the error states the bytes needed: {}",
        failure.stderr
    );
    let left: u64 = fixture
        .files()
        .values()
        .map(|bytes| u64::try_from(bytes.len()).expect("small files"))
        .sum();
    assert!(left < MIB / 4, "{left} bytes are left behind");
}
