//! A stale backup is restored, and the order that it lacks is not charged again.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use idem_harness::process::Client;

use idem_protocol::resp::value::Value;

use super::client::{TIMEOUT, address, bulks, call, expect, format_command, format_reply};
use super::output::{say, title};
use super::server::Server;
use super::walctl;
use crate::failure::Failure;

const KEY: &str = "order:2002";
const FINGERPRINT: &str = "sha256-of-the-request";
const RECEIPT: &str = "receipt-77";
/// A BEGIN's time in flight makes its order look younger. Without an outage, the order could seem to follow the horizon.
const OUTAGE: Duration = Duration::from_secs(2);

pub(super) fn show(idemd: &Path, walctl: &Path, root: &Path) -> Result<(), Failure> {
    title("12. The disk is lost, and the backup lacks the last charge")?;
    let server = start(idemd, root, "shop")?;
    walctl::restore(walctl, root, "shop", "shop-backup")?;
    let created = Instant::now();
    let mut client = server.connect()?;
    say("\nAn order arrives after the backup. Its worker sends the order's age, and charges the card:")?;
    let first = begin(&mut client, "attempt-4f1a", created, |_| true)?;
    require(first == bulks(&["acquired"]), "a new order must be acquired")?;
    expect(
        &mut client,
        &["IDEM", KEY, "COMPLETE", FINGERPRINT, "attempt-4f1a", RECEIPT],
        &Value::Int(1),
    )?;
    say(&format!("$ kill -9 {}", server.id()))?;
    server.kill()?;
    say(&format!("\nThe outage lasts {} seconds.", OUTAGE.as_secs()))?;
    sleep(OUTAGE);

    title("13. The restored server knows that it may have forgotten the order")?;
    let server = start(idemd, root, "shop-backup")?;
    let mut client = server.connect()?;
    say(
        "\nThe queue delivers the order again. It has no record, but it is older than the restore.\nAfter one hold of `pending`:",
    )?;
    let second = begin(&mut client, "attempt-c03e", created, |reply| {
        *reply != bulks(&["pending"])
    })?;
    let words = match &second {
        Value::Array(words) => Vec::from_iter(words.iter().filter_map(Value::as_bytes).take(2)),
        _ => Vec::new(),
    };
    let owner = "attempt-c03e-forgotten";
    require(
        words == [b"abandoned", owner.as_bytes()],
        "a lost order must be abandoned",
    )?;
    say(
        "\nThe worker's resolver finds the charge at the provider, and stores its receipt. The card was charged once.",
    )?;
    expect(
        &mut client,
        &["IDEM", KEY, "COMPLETE", FINGERPRINT, owner, RECEIPT],
        &Value::Int(1),
    )?;
    let third = begin(&mut client, "attempt-91d7", created, |_| true)?;
    require(
        third == bulks(&["completed", RECEIPT]),
        "a resolved order must be replayed",
    )?;
    server.stop()
}

fn start(idemd: &Path, root: &Path, directory: &str) -> Result<Server, Failure> {
    let flags = ["--dir", directory, "--port", "0", "--wal-segment-bytes", "1mb"];
    say(&format!("$ idemd {}", flags.join(" ")))?;
    Server::start(idemd, root, &flags)
}

/// Sends BEGIN with the order's age until the reply `is_final`, and prints that exchange.
fn begin(
    client: &mut Client,
    owner: &str,
    created: Instant,
    is_final: impl Fn(&Value) -> bool,
) -> Result<Value, Failure> {
    let began = Instant::now();
    loop {
        let age_ms = created.elapsed().as_millis().to_string();
        let command = [
            "IDEM",
            KEY,
            "BEGIN",
            FINGERPRINT,
            owner,
            "604800000",
            "HOLD",
            "500",
            "KEEP",
            "AGE",
            &age_ms,
        ];
        let reply = call(client, &command)?;
        if is_final(&reply) || began.elapsed() > TIMEOUT {
            say(&format!(
                "{}> {}\n{}",
                address(client),
                format_command(&command),
                format_reply(&reply)
            ))?;
            return Ok(reply);
        }
        sleep(Duration::from_millis(50));
    }
}

fn require(holds: bool, expectation: &str) -> Result<(), Failure> {
    holds.then_some(()).ok_or_else(|| Failure::new(expectation))
}
