//! Proves that the oracle and the ledger detect lost writes. Otherwise a passing kill loop would mean nothing.
//!
//! Method: after a kill, the test zeroes the acknowledged tail of the log, as if it never reached the disk. The log has
//! no evidence that the tail was durable, so the server starts. Only the clients' history can reveal the loss.

use std::fs;
use std::path::Path;

use idem_testsuite::files;
use idem_testsuite::ledger::Ledger;
use idem_testsuite::oracle::{Oracle, Reader, Writer};
use idem_testsuite::process::{Idemd, IdemdOptions, Policy};
use idem_testsuite::rng::Rng;
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::wait_until;

/// File offset of the first frame.
const FIRST_FRAME: usize = idem_protocol::wal::SEGMENT_HEADER_BYTES;

/// Zeroes the second half of the frames in the newest segment.
fn zero_tail(dir: &Path) {
    let newest = files::segments(dir).pop().expect("there is a segment");
    let mut bytes = fs::read(&newest).expect("the path is readable");
    let end = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .expect("there is a header")
        + 1;
    let middle = FIRST_FRAME + (end - FIRST_FRAME) / 2;
    bytes[middle..end].fill(0);
    fs::write(&newest, bytes).expect("the path is accessible");
}

/// The damage also zeroes the synced marks that cover the tail, so the server cannot detect it.
fn options() -> IdemdOptions {
    IdemdOptions::default().policy(Policy::Everysec)
}

/// Waits until the server has run `count` commands, including the INFO calls made here.
fn wait_for_commands(server: &Idemd, count: u64) {
    let mut client = server.client();
    wait_until("the clients have run enough commands", || {
        client.info("total_commands_processed") >= count
    });
}

/// Runs one writer and one reader, kills the server, applies `damage`, and returns the oracle's result after a restart.
fn one_crash(damage: impl FnOnce(&Path)) -> Result<(), String> {
    let dir = TestDir::new("oracle", 1);
    let oracle = Oracle::new(1);
    let mut writer = Writer::new(0, Rng::new(1));
    let mut reader = Reader::new(1, Rng::new(2));
    let server = Idemd::start(&dir.data(), &options());
    let (mut client, mut other) = (server.client(), server.client());
    std::thread::scope(|scope| {
        let work = [
            scope.spawn(|| writer.work(&mut client, &oracle)),
            scope.spawn(|| reader.work(&mut other, &oracle)),
        ];
        wait_for_commands(&server, 3000);
        server.sigkill();
        for worker in work {
            worker
                .join()
                .expect("clients do not panic")
                .expect("all replies are correct before the damage");
        }
    });
    assert!(writer.acknowledged > 100 && reader.observed > 0);
    damage(&dir.data());
    let server = Idemd::start(&dir.data(), &options());
    let mut client = server.client();
    writer.resume(&mut client, &oracle)?;
    oracle.shared.check(&mut client)
}

#[test]
fn a_kill_without_damage_passes() {
    one_crash(|_| {}).expect("nothing was lost");
}

#[test]
fn the_oracle_detects_a_lost_tail() {
    let violation = one_crash(zero_tail).expect_err("half of the log is gone");
    assert!(
        violation.contains("acknowledged") || violation.contains("gone"),
        "{violation}"
    );
}

#[test]
fn the_ledger_detects_a_lost_tail() {
    let dir = TestDir::new("ledger", 1);
    let server = Idemd::start(&dir.data(), &options());
    let mut ledger = Ledger::default();
    ledger
        .steps(&mut server.client(), 100, 20)
        .expect("the writes succeed");
    server.sigkill();
    zero_tail(&dir.data());
    let server = Idemd::start(&dir.data(), &options());
    let mut client = server.client();
    ledger
        .differences(&mut client)
        .expect_err("half of the log is gone");
}
