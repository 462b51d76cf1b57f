//! `--keep-unresolved` and `--created-at`.

use std::time::UNIX_EPOCH;

use idem_harness::wait::wait_until;
use serde_json::Value;

use crate::backend::{Scripted, response};
use crate::support::{Gateway, SHORT_HOLD_MS, store};
use idem_harness::http::Message;

pub(crate) fn uuidv7(unix_ms: u128) -> String {
    format!(
        "{:08x}-{:04x}-7cc3-98c4-dc0c0c07398f",
        unix_ms >> 16,
        unix_ms & 0xffff
    )
}

#[test]
fn a_failed_request_outlives_its_retention_by_default() {
    let (backend, store) = (Scripted::start(), store());
    let keeping = Gateway::start(
        &store,
        backend.address,
        &format!("--retention-ms {SHORT_HOLD_MS}"),
    );
    let expiring = Gateway::start(
        &store,
        backend.address,
        &format!("--retention-ms {SHORT_HOLD_MS} --keep-unresolved no"),
    );
    let [kept, expired] = ["kept", "expired"].map(|key| Message::post("/", key, ""));
    for (gateway, request) in [(&keeping, &kept), (&expiring, &expired)] {
        backend
            .exchange(gateway, request, "")
            .1
            .assert_problem(502, "outcome unknown");
    }
    wait_until("one record has expired", || store.ask("DBSIZE") == ":1");
    keeping.call(&kept).assert_problem(409, "problem:abandoned");
    let (_, again) = backend.exchange(&expiring, &expired, &response(201, "", "paid"));
    assert_eq!(again.status(), 201);
}

#[test]
fn a_failed_request_has_its_trace_id_and_a_deadline_unless_it_is_kept() {
    const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let (backend, store) = (Scripted::start(), store());
    let traceparent = format!("00-{TRACE_ID}-00f067aa0ba902b7-01");
    for (flags, sliding_records) in [("--keep-unresolved", 0), ("", 1)] {
        let gateway = Gateway::start(&store, backend.address, flags);
        let request = Message::post("/", &format!("k{sliding_records}"), "").set("traceparent", &traceparent);
        backend.exchange(&gateway, &request, &response(500, "", ""));
        assert_eq!(store.number("idem_sliding_records"), sliding_records);
    }
    let pending = store.ask("IDEMSCAN 0 COUNT 100000");
    assert_eq!(
        pending.matches(&format!("trace={TRACE_ID}")).count(),
        2,
        "{pending}"
    );
}

#[test]
fn a_request_whose_response_was_lost_does_not_run_again() {
    let (backend, resolver, store) = (Scripted::start(), Scripted::start(), store());
    // The time in the key is a minute old, so the horizon must move only with the flush.
    assert_eq!(store.ask("HORIZON CLEAR"), "OK");
    let flags = format!("--created-at uuidv7 --hold-ms {SHORT_HOLD_MS}");
    let gateway = Gateway::start(&store, backend.address, &flags);
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis();
    for key in ["8e03978e-40d5-43e8-bc93-6894a57f9324", &uuidv7(now_ms + 600_000)] {
        gateway
            .call(&Message::post("/", key, ""))
            .assert_problem(400, "UUIDv7");
    }
    let request = Message::post("/", &uuidv7(now_ms - 60_000), "");
    let (sent, first) = backend.exchange(&gateway, &request, &response(201, "", "paid"));
    assert_eq!(first.status(), 201);

    assert_eq!(store.ask("FLUSHALL"), "OK");
    gateway
        .call_until_confirmed(&request)
        .assert_problem(409, "may be lost");

    let flags = format!("{flags} --resolve-url http://{}/", resolver.address);
    let resolving = Gateway::start(&store, backend.address, &flags);
    let answer = response(
        200,
        "",
        r#"{"outcome": "completed", "status": 201, "body": "paid"}"#,
    );
    let (question, resolved) = resolver.exchange(&resolving, &request, &answer);
    let question: Value = serde_json::from_str(&question.body).unwrap();
    assert_eq!(
        question["operation"],
        sent.header("idempotency-operation").unwrap()
    );
    assert_eq!(question["forgotten"], true);
    assert!(resolved.is_replay() && resolved.body == "paid");
    backend.assert_idle();
}
