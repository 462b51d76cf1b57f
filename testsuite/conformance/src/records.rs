//! Plants records, and lets time pass for one, so that a test need not wait for a hold or for `repeat_for`.

use std::time::Duration;

use idem_harness::nodes::{Node, text};
use idem_harness::wait::wait_until;
use idem_protocol::resp::value::Value as Reply;

/// A week, so that the age of a day causes no doubt.
const RETENTION_MS: &str = "604800000";

/// The owner of a library's attempt. `marks` is empty, or a text such as `http-repeatable-`.
pub(crate) fn owner(marks: &str) -> String {
    format!("idemd1:{marks}{}@host:1", "dead".repeat(8))
}

/// A field of INSPECT, if the record exists and has it.
pub(crate) fn field(server: &Node, key: &str, name: &str) -> Option<String> {
    call(server, &["IDEM", key, "INSPECT"])
        .entry(name.as_bytes())
        .map(text)
}

/// Replaces a pending record with an abandoned one that has its fingerprint and its label. The server must have no horizon.
pub(crate) fn replant(server: &Node, key: &str, owner: &str, age: Duration) {
    assert_eq!(field(server, key, "state").as_deref(), Some("pending"));
    let (fingerprint, age_ms) = (
        field(server, key, "fingerprint").unwrap(),
        age.as_millis().to_string(),
    );
    let [name, note] = ["name", "note"].map(|label| field(server, key, label).unwrap_or_default());
    assert_eq!(call(server, &["DEL", key]), Reply::Int(1));
    let begin = [
        "IDEM",
        key,
        "BEGIN",
        &fingerprint,
        owner,
        RETENTION_MS,
        "HOLD",
        "1",
        "KEEP",
        "AGE",
        &age_ms,
        "NAME",
        &name,
        "NOTE",
        &note,
    ];
    wait_until("the hold has ended", || {
        text(&call(server, &begin).as_items().unwrap()[0]) == "abandoned"
    });
}

pub(crate) fn call(server: &Node, words: &[&str]) -> Reply {
    let words = Vec::from_iter(words.iter().map(|word| word.as_bytes()));
    server.client().call(&words).unwrap()
}
