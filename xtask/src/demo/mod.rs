//! `cargo xtask demo`: shows a crash recovery, a failover, a dead worker, a restore and a merge, and checks every step.
//!
//! ```text
//!   start ─▶ BEGIN, COMPLETE, a duplicate ─▶ writes from several connections ─▶ SIGKILL ─▶ walctl verify
//!                                                                                            │
//!   walctl verify, dump ◀─ SIGTERM ◀─ the duplicate again ◀─ every acknowledged write ◀─ start ◀┘
//! ```
//!
//! [`cluster`] and [`payment`] continue with three nodes, [`restore`] with a stale backup, and [`flush`] with a mistake.
//! A failed check ends the demo with a one-line error and keeps the data directory.

mod client;
mod cluster;
mod crash;
mod flush;
mod output;
mod payment;
mod restore;
mod server;
mod walctl;

use std::path::{Path, PathBuf};
use std::time::Instant;

use idem_harness::process::Client;

use idem_protocol::resp::value::Value;
use tempfile::TempDir;

use crate::binaries;
use crate::failure::Failure;
use client::{bulks, expect};
use output::{say, title};
use server::Server;

/// The operation that is begun, completed and repeated.
const KEY: &str = "order:1001";
const TTL_MS: u64 = 600_000;
const RESULT: &str = r#"{"charge":"ch_42","paid":true}"#;

/// Builds the binaries and runs the demo in a temporary directory.
pub(crate) fn run() -> Result<(), Failure> {
    let [idemd, walctl, idemctl] = programs()?;
    let worker = idemd.with_file_name("examples/payment");
    let directory =
        TempDir::with_prefix("idemd-demo-").map_err(Failure::io("creating a temporary directory"))?;
    let begun = Instant::now();
    match show(&idemd, &walctl, directory.path())
        .and_then(|()| cluster::show(&idemd, &idemctl, &worker, directory.path()))
        .and_then(|()| restore::show(&idemd, &walctl, directory.path()))
        .and_then(|()| flush::show(&idemd, &walctl, directory.path()))
    {
        Ok(()) => {
            let seconds = begun.elapsed().as_secs_f64();
            directory
                .close()
                .map_err(Failure::io("removing the temporary directory"))?;
            say(&format!(
                "\nAll checks passed in {seconds:.1} seconds. The temporary directory was removed."
            ))
        }
        Err(failure) => {
            let remaining = directory.keep();
            Err(Failure::new(format!(
                "the demo failed: {failure} (its files are in {})",
                remaining.display()
            )))
        }
    }
}

fn programs() -> Result<[PathBuf; 3], Failure> {
    say("Building idemd, walctl, idemctl and a worker.")?;
    // An example selects the features of the tests, so `cargo test --workspace` reuses most of this build.
    let mut flags = vec!["--example", "payment"];
    // CI has built the tests with this feature, which changes those of most dependencies.
    if std::env::var_os("IDEM_TEST_BUILT").is_some() {
        flags.extend(["--features", "ci"]);
    }
    binaries::build(&flags, &[], ["idemd", "walctl", "idemctl"])
}

fn show(idemd: &Path, walctl: &Path, root: &Path) -> Result<(), Failure> {
    say(&format!("The commands below run in {}.", root.display()))?;

    title("1. Start a server with an empty data directory")?;
    let server = start(idemd, root)?;

    title("2. Begin an operation, complete it, and replay its result")?;
    one_operation(&mut server.connect()?)?;

    title("3. Kill the server while several connections write")?;
    let ledger = crash::write_and_kill(server)?;
    say("\nCheck the log that the killed server left:")?;
    let verdict = walctl::verify(walctl, root)?;
    if !verdict.starts {
        return Err(Failure::new(format!(
            "a kill must not damage the log, but the verdict is {}",
            verdict.word
        )));
    }

    title("4. Restart and verify every acknowledged write")?;
    let server = start(idemd, root)?;
    crash::verify(&server, &ledger)?;
    replay(&mut server.connect()?)?;

    title("5. Stop the server cleanly and inspect the log")?;
    say(&format!("$ kill -TERM {}", server.id()))?;
    server.stop()?;
    let verdict = walctl::verify(walctl, root)?;
    if (verdict.word.as_str(), verdict.letter.as_str()) != ("CLEAN", "A") {
        return Err(Failure::new(format!(
            "expected the verdict CLEAN, row A, after a clean stop; got {}, row {}",
            verdict.word, verdict.letter
        )));
    }
    say("")?;
    walctl::dump_key(walctl, root, KEY)?;
    if let Some(key) = ledger.completed_key() {
        say("")?;
        walctl::dump_key(walctl, root, &key)?;
    }
    Ok(())
}

fn replay(client: &mut Client) -> Result<(), Failure> {
    say("\nA duplicate of the first operation still gets the stored result:")?;
    let begin = [
        "IDEM",
        KEY,
        "BEGIN",
        "sha256-of-the-request",
        "attempt-91d7",
        "600000",
    ];
    expect(client, &begin, &replayed())
}

fn start(idemd: &Path, root: &Path) -> Result<Server, Failure> {
    say("$ idemd --dir data --port 0")?;
    let server = Server::start(idemd, root, &["--dir", "data", "--port", "0"])?;
    say(server.ready_line())?;
    Ok(server)
}

/// Shows each reply that BEGIN can give for one key.
fn one_operation(client: &mut Client) -> Result<(), Failure> {
    let acquired = bulks(&["acquired"]);
    let fingerprint = "sha256-of-the-request";
    say(
        "A worker begins an operation. Only the worker that receives `acquired` may run it.\nThe owner token \
         identifies this attempt; real clients use a random one.",
    )?;
    let ttl = TTL_MS.to_string();
    expect(
        client,
        &["IDEM", KEY, "BEGIN", fingerprint, "attempt-4f1a", &ttl],
        &acquired,
    )?;
    say("\nA duplicate request arrives while the first worker is busy:")?;
    expect(
        client,
        &["IDEM", KEY, "BEGIN", fingerprint, "attempt-c03e", &ttl],
        &bulks(&["pending"]),
    )?;
    say("\nThe first worker is done and stores its result:")?;
    expect(
        client,
        &["IDEM", KEY, "COMPLETE", fingerprint, "attempt-4f1a", RESULT],
        &Value::Int(1),
    )?;
    say("\nLater duplicates get the stored result, so the operation does not run twice:")?;
    expect(
        client,
        &["IDEM", KEY, "BEGIN", fingerprint, "attempt-91d7", &ttl],
        &replayed(),
    )?;
    say("\nThe same key for another request is a conflict:")?;
    expect(
        client,
        &[
            "IDEM",
            KEY,
            "BEGIN",
            "sha256-of-another-request",
            "attempt-91d7",
            &ttl,
        ],
        &bulks(&["conflict"]),
    )
}

fn replayed() -> Value {
    bulks(&["completed", RESULT])
}
