//! `walctl pending`.

use std::time::UNIX_EPOCH;

use idem_protocol::idem::IdemState::{Aborted, Completed, Held};
use idem_protocol::wal::{Record, SubRecords};
use serde_json::{Value, json};

use crate::support::*;

const FAR_MS: u64 = 1 << 42;

fn begin(key: &str) -> Record<'_> {
    pending(key.as_bytes(), FAR_MS, b"fp", b"owner")
}

#[test]
fn only_live_pending_operations_are_listed_oldest_first() {
    let now = u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap() - START_MS;
    let records = SubRecords::Slice(&[(3, begin("in-transaction"))]);
    let mut log = TestLog::new(0);
    log.group(&[
        (1, 0, begin("retried")),
        (2, 0, begin("stuck")),
        (2, 0, Record::Transaction { records }),
        (3, 0, begin("done")),
        (3, 0, begin("overwritten")),
        (3, 0, pending(b"expired", 10, b"fp", b"owner")),
        (4, 0, idem(b"done", FAR_MS, Completed, b"fp", b"owner", b"")),
        (4, 0, idem(b"retried", FAR_MS, Aborted, b"fp", b"owner", b"")),
        (4, 0, string(b"overwritten", b"1")),
        (now - 600_000, 0, begin("retried")),
    ]);
    let sandbox = Sandbox::copy_of(&log);
    let keys = |options| sandbox.column(&format!("pending data {options}"), 0, "key");
    assert_eq!(keys(""), ["stuck", "in-transaction", "retried"]);
    assert_eq!(keys("--older-than 5m"), keys(""));
    assert_eq!(keys("--older-than 1h"), ["stuck", "in-transaction"]);
    assert!(keys("--older-than 99999d").is_empty());
    let expected = json!({
        "db": 3, "key": "in-transaction", "owner": "owner", "fingerprint": "fp",
        "since_ms": START_MS + 2, "hold_until_ms": null, "deadline_ms": START_MS + FAR_MS,
    });
    assert_eq!(sandbox.json("pending data --prefix in-", 0), expected);
    sandbox.expect("pending data --older-than 5", 64, "unit");
}

#[test]
fn operations_whose_begin_is_no_longer_in_the_log_come_first() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, begin("old")), (1, 0, string(b"filler", &[0; 40_000]))]);
    log.group(&[(2, 0, begin("new")), (2, 0, string(b"filler", &[0; 40_000]))]);
    fixtures::take_snapshot(&log, log.end());
    let sandbox = Sandbox::copy_of(&log);
    assert_eq!(
        sandbox.column("pending data", 0, "since_ms"),
        [START_MS + 1, START_MS + 2]
    );
    sandbox.remove(&sandbox.list("data/wal")[0]);
    assert_eq!(
        sandbox.column("pending data", 0, "since_ms"),
        [Value::Null, json!(START_MS + 2)]
    );
    assert_eq!(
        sandbox.column("pending data --older-than 99999d", 0, "key"),
        ["old"]
    );
}

#[test]
fn keys_and_tokens_are_quoted_for_redis_cli() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, pending(b"a b", FAR_MS, b"\xff\"\\", b"it's"))]);
    let text = stdout(&Sandbox::copy_of(&log).run("pending data", 0));
    assert_contains(&text, r#" "a b" "#);
    assert_contains(&text, r#"fingerprint "\xff\"\\"  owner "it's""#);
}

#[test]
fn a_hold_is_shown_by_every_command_and_survives_a_restore() {
    let held = |key, until_ms| idem(key, 9_000, Held { until_ms }, b"fp", b"owner", b"");
    let until_ms = START_MS + 2;
    let mut log = TestLog::new(0);
    log.group(&[
        (1, 0, held(b"k", until_ms)),
        (1, 0, held(b"done", until_ms)),
        (1, 0, held(b"freed", START_MS + 9_000)),
        (5, 0, idem(b"done", 9_000, Completed, b"fp", b"owner", b"")),
        (5, 0, idem(b"freed", 9_000, Aborted, b"fp", b"owner", b"")),
    ]);
    let sandbox = Sandbox::copy_of(&log);
    sandbox.run("verify data --deep", 0);
    sandbox.run("restore data --into new", 0);
    for command in [
        "pending data",
        "pending new",
        "dump data --key k",
        "history data k",
        "replay new --key k",
    ] {
        assert_eq!(
            sandbox.column(command, 0, "hold_until_ms"),
            [until_ms],
            "{command}"
        );
        assert_contains(&stdout(&sandbox.run(command, 0)), "held until 20");
    }
    assert_eq!(sandbox.column("pending data", 0, "since_ms"), [START_MS + 1]);
    let begun = sandbox.json("history data k", 0);
    assert_eq!(
        json!([begun["event"], begun["state"], begun["result_bytes"]]),
        json!(["acquired", "pending", 0])
    );
}

#[test]
fn pending_and_history_name_the_worker_of_a_librarys_attempt() {
    let owner = "idemd1:9f86d081884c7d659a2feaa0c55ad015@web-3:4711";
    let asker = format!("{owner}-forgotten");
    let mut log = TestLog::new(0);
    log.group(&[
        (1, 0, pending(b"library", FAR_MS, b"fp", owner.as_bytes())),
        (1, 0, pending(b"lost", FAR_MS, b"fp", asker.as_bytes())),
        (1, 0, begin("opaque")),
    ]);
    let sandbox = Sandbox::copy_of(&log);
    for command in ["pending data --prefix", "history data"] {
        let worker = |key: &str| {
            let line = sandbox.json(&format!("{command} {key}"), 0);
            json!([line["worker_host"], line["worker_pid"]])
        };
        assert_eq!(worker("library"), json!(["web-3", 4711]));
        assert_eq!(
            [worker("lost"), worker("opaque")],
            [json!([null, null]), json!([null, null])]
        );
        let text = stdout(&sandbox.run(&format!("{command} library"), 0));
        assert_contains(&text, "worker web-3 (pid 4711)");
    }
}
