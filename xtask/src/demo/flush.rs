//! The last scene: a flush removes a receipt, and one command brings it back while the server serves.

use std::path::Path;

use idem_harness::process::Client;

use idem_protocol::resp::value::Value;

use super::client::{bulks, expect};
use super::output::{say, title};
use super::server::Server;
use super::walctl;
use crate::failure::Failure;

const FINGERPRINT: &str = "sha256-of-the-request";
const TTL_MS: &str = "604800000";
const DIRECTORY: &str = "flushed";

pub(super) fn show(idemd: &Path, walctl: &Path, root: &Path) -> Result<(), Failure> {
    title("14. An operator flushes the wrong server, and work continues")?;
    let flags = ["--dir", DIRECTORY, "--port", "0", "--wal-segment-bytes", "1mb"];
    say(&format!("$ idemd {}", flags.join(" ")))?;
    let server = Server::start(idemd, root, &flags)?;
    let mut client = server.connect()?;
    pay(&mut client, "order:3001", "receipt-81")?;
    expect(&mut client, &["FLUSHALL"], &Value::Simple("OK".to_owned()))?;
    pay(&mut client, "order:3002", "receipt-82")?;

    title("15. One merge undoes the flush, and keeps the later order")?;
    walctl::undo_flush(walctl, root, DIRECTORY, server.address())?;
    say("")?;
    for (key, receipt) in [("order:3001", "receipt-81"), ("order:3002", "receipt-82")] {
        let retry = ["IDEM", key, "BEGIN", FINGERPRINT, "attempt-91d7", TTL_MS];
        expect(&mut client, &retry, &bulks(&["completed", receipt]))?;
    }
    server.stop()
}

fn pay(client: &mut Client, key: &str, receipt: &str) -> Result<(), Failure> {
    let owner = "attempt-4f1a";
    expect(
        client,
        &["IDEM", key, "BEGIN", FINGERPRINT, owner, TTL_MS],
        &bulks(&["acquired"]),
    )?;
    expect(
        client,
        &["IDEM", key, "COMPLETE", FINGERPRINT, owner, receipt],
        &Value::Int(1),
    )
}
