//! Outcomes, options and values, without a fault.

use std::collections::BTreeSet;

use idem_harness::wait::TIMEOUT;
use serde_json::{Value, json};

use crate::agent::{assert_invalid, now_ms, summary};
use crate::case::list;
use crate::library::Library;
use crate::proxy::Fault;
use crate::scene::{Scene, vector_list};

list!(calls, Scene:
    a_run_takes_two_commands_and_a_repeat_one,
    the_owner_names_its_worker,
    further_elements_of_a_reply_are_ignored,
    duplicates_do_not_run,
    options_reach_the_server,
    invalid_input_sends_nothing,
    values_round_trip_between_languages,
    an_oversized_value_is_never_aborted,
    an_undecodable_result_does_not_run_again,
    a_removed_record_does_not_hide_the_value,
    failed_work_stays_pending,
    abort_on_error_lets_a_retry_run,
    no_effect_lets_a_retry_run,
    waiting_duplicates_get_the_first_result,
    digests_equal_the_vectors,
);

const YEAR_2001_MS: u64 = 978_307_200_000;

fn a_run_takes_two_commands_and_a_repeat_one(scene: &mut Scene) {
    let once = scene.open(json!({}));
    once.executes("k");
    once.run("k").expect("replayed 7");
    let begins = scene.proxy.commands("BEGIN");
    assert_eq!(
        [begins[0].word(3), begins[0].terms()],
        ["-", "86400000 HOLD 60000 KEEP RETRYABLE"]
    );
    assert!(begins[0].0[4].len() >= 16 && begins[0].0[4] != begins[1].0[4]);
    once.idle().expect("idle");
    assert_eq!(scene.proxy.take(), "BEGIN COMPLETE BEGIN");
    // The age needs no command of its own, and neither does the fencing token.
    let mut call = once.operating_with("aged", json!({"created_at_ms": now_ms()}));
    call.returns(7).expect("executed 7");
    once.idle().expect("idle");
    assert_eq!(scene.proxy.take(), "BEGIN COMPLETE");
}

fn the_owner_names_its_worker(scene: &mut Scene) {
    scene.open(json!({})).executes("k");
    let (owner, system) = (scene.field("k", "owner"), rustix::system::uname());
    let worker = format!(
        "@{}:{}",
        system.nodename().to_str().unwrap(),
        scene.agent.process.pid()
    );
    let token = owner
        .strip_prefix("idemd1:")
        .and_then(|rest| rest.strip_suffix(&worker));
    let is_digit = |digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
    assert!(
        token.is_some_and(|token| token.len() == 32 && token.bytes().all(is_digit)),
        "expected idemd1:TOKEN{worker}, got {owner}"
    );
}

/// A later server can then add to its replies, without breaking the deployed workers.
fn further_elements_of_a_reply_are_ignored(scene: &mut Scene) {
    scene.abandon("dead");
    scene.proxy.always("BEGIN", Fault::Lengthen);
    let once = scene.open(json!({}));
    let mut first = once.began("k");
    once.run("k").expect("pending");
    once.run_with("k", json!({"fingerprint": "x"})).expect("conflict");
    first.returns(7).expect("executed 7");
    once.run("k").expect("replayed 7");
    assert_eq!(once.run("dead").expect("abandoned")["owner"], "dead");
    once.operating("fenced").returns(7).expect("executed 7");
}

fn duplicates_do_not_run(scene: &mut Scene) {
    let once = scene.open(json!({}));
    let mut first = once.began("k");
    scene.abandon("dead");
    for (key, fingerprint, outcome) in [
        ("k", None, "pending"),
        ("k", Some("x"), "conflict"),
        ("dead", None, "abandoned"),
    ] {
        once.run_with(key, json!({"fingerprint": fingerprint}))
            .expect(outcome);
        let fields = json!({"fingerprint": fingerprint, "value_only": true});
        once.run_with(key, fields).expect(&format!("error {outcome}"));
    }
    assert_eq!(once.run("dead").expect("abandoned")["owner"], "dead");
    first.returns(7).expect("executed 7");
    once.run_with("k", json!({"value_only": true})).expect("value 7");
    once.run_with("k", json!({"fingerprint": "x"})).expect("conflict");
}

fn options_reach_the_server(scene: &mut Scene) {
    let node = scene.use_own_server();
    assert_eq!(node.ask("CONFIG SET idem-max-ttl-ms 7776000000"), "OK");
    let (month, quarter) = (2_592_000_000_u64, 7_776_000_000_u64);
    for (options, retention_ms, times) in [
        (
            json!({"hold_ms": 30_000, "retention_ms": 90_000}),
            None,
            "90000 HOLD 30000 KEEP RETRYABLE",
        ),
        (
            json!({"hold_ms": 30_000}),
            Some(25_000),
            "25000 HOLD 25000 KEEP RETRYABLE",
        ),
        (
            json!({"retention_ms": 40_000}),
            None,
            "40000 HOLD 40000 KEEP RETRYABLE",
        ),
        (
            json!({"keep_unresolved": false}),
            None,
            "86400000 HOLD 60000 RETRYABLE",
        ),
        // This hold overflows a timer of 32 bits.
        (
            json!({"hold_ms": month, "retention_ms": quarter, "max_retention_ms": quarter}),
            None,
            "7776000000 HOLD 2592000000 KEEP RETRYABLE",
        ),
    ] {
        let fields = json!({"fingerprint": "é", "retention_ms": retention_ms});
        let mut call = scene.open(options).run_with(times, fields);
        call.expect("began");
        let begin = scene.proxy.commands("BEGIN").pop().unwrap();
        assert_eq!(
            [begin.word(1), begin.word(3), begin.terms()],
            [&format!("{}{times}", scene.prefix), "é", times]
        );
        call.returns(7).expect("executed 7");
    }
}

fn invalid_input_sends_nothing(scene: &mut Scene) {
    for (options, word) in [
        (json!({"prefix": ""}), "prefix"),
        (json!({"retention_ms": 0}), "retention"),
        (json!({"retention_ms": 604_800_001}), "retention"),
        (json!({"max_retention_ms": 7_776_000_001_u64}), "retention"),
        (json!({"hold_ms": 0}), "hold"),
        (json!({"hold_ms": 2000, "retention_ms": 1000}), "hold"),
        (json!({"confirm_for_ms": 0}), "confirm"),
    ] {
        assert_invalid(&scene.try_open(options).err().unwrap(), word);
    }
    let once = scene.open(json!({}));
    for (key, fields, word) in [
        ("", json!({}), "key"),
        ("k", json!({"fingerprint": ""}), "fingerprint"),
        ("k", json!({"fingerprint": "é".repeat(65)}), "digest"),
        ("k", json!({"retention_ms": 0}), "retention"),
        ("k", json!({"retention_ms": 604_800_001}), "retention"),
        ("k", json!({"created_at_ms": -1}), "created_at"),
        // Seconds that were taken for milliseconds would put every operation in doubt.
        ("k", json!({"created_at_ms": now_ms() / 1000}), "created_at"),
        ("k", json!({"created_at_ms": YEAR_2001_MS - 1}), "created_at"),
        ("k", json!({"created_at_ms": now_ms() + 90_000}), "created_at"),
    ] {
        assert_invalid(&once.run_with(key, fields).next_event(), word);
    }
    let expiring = scene.open(json!({"keep_unresolved": false}));
    let mut call = expiring.run_with("k", json!({"created_at_ms": now_ms()}));
    assert_invalid(&call.next_event(), "keep_unresolved");
    assert_eq!(scene.proxy.connections(), 0);
}

fn values_round_trip_between_languages(scene: &mut Scene) {
    let once = scene.open(json!({}));
    scene.use_own_agent(Library::Rust);
    let other = scene.open(json!({}));
    let values = json!([null, false, "", "é\u{0}\r\n😀", -9_007_199_254_740_991_i64, 0.300_000_000_000_000_04, [], {"a": [{}]}]);
    for (index, value) in values.as_array().unwrap().iter().enumerate() {
        for (key, first, second) in [
            (format!("a{index}"), &once, &other),
            (format!("b{index}"), &other, &once),
        ] {
            let (executed, replayed) = (
                first.began(&key).returns(value.clone()).next_event(),
                second.run(&key).next_event(),
            );
            assert_eq!(
                [&executed["event"], &executed["value"]],
                [&json!("executed"), value]
            );
            assert_eq!(
                [&replayed["event"], &replayed["value"]],
                [&json!("replayed"), value]
            );
        }
    }
}

fn an_oversized_value_is_never_aborted(scene: &mut Scene) {
    // Large lines would delay the timers of the other cases.
    scene.use_own_agent(scene.library);
    let once = scene.open(json!({"abort_on_error": true}));
    let value = Value::from("x".repeat((4 << 20) - 1));
    let error = once.began("k").returns(value.clone()).next_event();
    assert!(error["kind"] == "unstorable" && error["value"] == value);
    once.idle().expect("idle");
    assert_eq!(scene.proxy.take(), "BEGIN");

    scene.abandon("dead");
    let mut call = once.resolving().run("dead");
    call.returns(value).expect("resolving");
    assert_eq!(call.next_event()["kind"], "unstorable");
    assert_eq!(scene.proxy.take(), "BEGIN INSPECT");
}

fn an_undecodable_result_does_not_run_again(scene: &mut Scene) {
    scene.abandon("k");
    scene.resolve("k", Some("{card-4242"));
    let error = scene.open(json!({})).run("k").expect("error undecodable");
    assert!(!error.to_string().contains("4242"), "{error}");
    assert_eq!(scene.proxy.take(), "BEGIN");
}

fn a_removed_record_does_not_hide_the_value(scene: &mut Scene) {
    let mut call = scene.open(json!({})).began("k");
    scene.resolve("k", None);
    call.returns(7).expect("executed 7 unstored");
    assert_eq!(scene.state("k"), "missing");
}

fn failed_work_stays_pending(scene: &mut Scene) {
    let once = scene.open(json!({}));
    once.began("k").tell("fail").expect("error work");
    once.idle().expect("idle");
    once.run("k").expect("pending");
}

fn abort_on_error_lets_a_retry_run(scene: &mut Scene) {
    let once = scene.open(json!({"abort_on_error": true}));
    once.began("k").tell("fail").expect("error work");
    assert_eq!(scene.proxy.take(), "BEGIN ABORT");
    once.executes("k");
}

fn no_effect_lets_a_retry_run(scene: &mut Scene) {
    let once = scene.open(json!({}));
    once.began("k").tell("no_effect").expect("error no_effect");
    once.operating("k").tell("no_effect").expect("error no_effect");
    assert_eq!(scene.proxy.take(), "BEGIN ABORT BEGIN ABORT");
}

fn waiting_duplicates_get_the_first_result(scene: &mut Scene) {
    let once = scene.open(json!({"wait_ms": 600_000}));
    let mut calls = Vec::from_iter((0..20).map(|_| once.run("k")));
    scene.proxy.wait_for("BEGIN", 60);
    once.run_with("k", json!({"fingerprint": "x"})).expect("conflict");
    scene.open(json!({"wait_ms": 100})).run("k").expect("pending");
    calls.iter_mut().for_each(|call| _ = call.returns(7));
    let mut events = Vec::from_iter(
        calls
            .iter_mut()
            .map(|call| summary(&call.try_next(TIMEOUT).unwrap())),
    );
    events.retain(|event| event != "replayed 7");
    assert_eq!(events, ["began"]);
    let begins = scene.proxy.commands("BEGIN");
    assert_eq!(
        BTreeSet::from_iter(begins.iter().map(|begin| &begin.0[4])).len(),
        begins.len()
    );
}

fn digests_equal_the_vectors(scene: &mut Scene) {
    for vector in vector_list("/digests") {
        let mut call = scene
            .agent
            .request(json!({"do": "digest", "value": vector["value"]}));
        call.expect(&format!("digest {}", vector["digest"]));
    }
}
