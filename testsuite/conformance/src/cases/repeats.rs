//! `repeatable`: a retry takes an abandoned attempt over, but only while that is safe.

use std::time::Duration;

use serde_json::{Value, json};

use super::encryption;
use super::forgetting::aged;
use crate::agent::{Executor, assert_invalid, merged};
use crate::case::list;
use crate::proxy::Fault;
use crate::records;
use crate::scene::{Scene, vector_list, vectors};

list!(repeats, Scene:
    a_retry_takes_failed_work_over,
    a_failed_repeat_does_not_run_after_repeat_for,
    a_repeatable_call_takes_two_commands,
    only_a_marked_attempt_is_repeated,
    the_mark_follows_that_of_encryption,
    a_forgotten_operation_is_repeated,
    an_operation_is_repeatable_only_for_repeat_for,
    only_a_first_attempt_aborts,
    a_repeat_has_its_own_owner_and_hold,
    each_repeat_follows_its_own_abandoned,
    wrong_combinations_name_both_options,
    pending_says_when_to_retry,
);

const HOUR_MS: u64 = 3_600_000;
const WEEK_MS: u64 = 7 * 24 * HOUR_MS;

/// The owner of a dead worker whose work was repeatable.
fn marked() -> String {
    records::owner("repeatable-")
}

fn repeating(scene: &Scene, options: Value) -> Executor {
    scene.open(merged(
        json!({"repeatable": true, "retention_ms": WEEK_MS}),
        options,
    ))
}

/// The default of `repeat_for`.
const REPEAT_FOR_MS: u64 = 23 * HOUR_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Begin {
    /// Without REPEAT, so it takes no attempt over.
    Plain,
    Repeat {
        for_ms: u64,
    },
}

const TAKEOVER: Begin = Begin::Repeat {
    for_ms: REPEAT_FOR_MS,
};

/// Each BEGIN that the proxy has recorded.
fn begins(scene: &Scene) -> Vec<Begin> {
    let commands = scene.proxy.commands("BEGIN");
    Vec::from_iter(commands.iter().map(|command| match command.after("REPEAT") {
        Some(for_ms) => Begin::Repeat {
            for_ms: for_ms.parse().unwrap(),
        },
        None => Begin::Plain,
    }))
}

fn a_retry_takes_failed_work_over(scene: &mut Scene) {
    let once = repeating(scene, json!({"hold_ms": 6000, "renew_for_ms": 0}));
    once.began("k").tell("fail").expect("error work");
    assert_eq!(begins(scene), [Begin::Plain]);
    assert_eq!(scene.proxy.take(), "BEGIN");
    scene.wait_until_abandoned("k");

    // A retry takes the attempt over only after its first BEGIN has found it abandoned. The repeat has the mark too, so
    // it can fail in turn.
    once.began("k").tell("fail").expect("error work");
    assert_eq!(begins(scene), [Begin::Plain, TAKEOVER]);
    assert_eq!(scene.proxy.take(), "BEGIN BEGIN");
    scene.wait_until_abandoned("k");

    once.executes("k");
    assert_eq!(begins(scene), [Begin::Plain, TAKEOVER]);
    assert_eq!(scene.proxy.take(), "BEGIN BEGIN COMPLETE");

    once.run("k").expect("replayed 7");
    assert_eq!(begins(scene), [Begin::Plain]);
    assert_eq!(scene.proxy.take(), "BEGIN");
}

/// The first run may have had its effect. A released record would let a retry run the work at any age.
fn a_failed_repeat_does_not_run_after_repeat_for(scene: &mut Scene) {
    let once = repeating(scene, json!({"hold_ms": 6000, "renew_for_ms": 0}));
    let rows = [("no_effect", "error no_effect"), ("fail", "error work")];
    for (failure, error) in rows {
        scene.abandon_as(failure, &marked());
        let mut call = once.run_with(failure, aged(HOUR_MS));
        call.tell(failure).expect("began");
        call.expect(error);
        once.idle().expect("idle");
        assert_eq!(scene.proxy.take(), "BEGIN BEGIN");
    }
    for (key, _) in rows {
        scene.wait_until_abandoned(key);
        let mut call = once.run_with(key, aged(24 * HOUR_MS));
        assert_eq!(call.expect("abandoned")["forgotten"], false);
    }
}

fn a_repeatable_call_takes_two_commands(scene: &mut Scene) {
    let once = repeating(scene, json!({}));
    let mut call = once.began("k");
    once.run("k").expect("pending");
    call.returns(7).expect("executed 7");
    let begin = scene.proxy.commands("BEGIN").remove(0);
    assert_eq!(begin.terms(), format!("{WEEK_MS} HOLD 60000 KEEP RETRYABLE"));
    assert!(
        begin.owner().starts_with("idemd1:repeatable-"),
        "{}",
        begin.owner()
    );
    once.idle().expect("idle");
    assert_eq!(scene.proxy.take(), "BEGIN BEGIN COMPLETE");
}

/// Older code may have charged without the provider's key. After a rollback, the running code may do so.
fn only_a_marked_attempt_is_repeated(scene: &mut Scene) {
    let once = repeating(scene, json!({}));
    let mut unmarked = vector_list("/owners/read");
    unmarked.retain(|vector| vector["repeatable"] == false);
    for (key, vector) in unmarked.iter().enumerate() {
        scene.abandon_as(&key.to_string(), vector["owner"].as_str().unwrap());
        once.run(&key.to_string()).expect("abandoned");
    }
    scene.abandon_as("marked", &marked());
    scene.open(json!({})).run("marked").expect("abandoned");
    assert_eq!(begins(scene), vec![Begin::Plain; unmarked.len() + 1]);

    let mut call = once.resolving().run("0");
    call.returns(8).expect("resolving");
    call.expect("replayed 8");
}

fn the_mark_follows_that_of_encryption(scene: &mut Scene) {
    let once = encryption::try_open(scene, json!({}), json!({"repeatable": true})).unwrap();
    let mark = format!(
        "{}repeatable-",
        vectors("/encryption/owner_mark").as_str().unwrap()
    );
    scene.abandon_as("k", &records::owner(&mark));
    let mut call = once.began("k");
    assert!(scene.field("k", "owner").starts_with(&format!("idemd1:{mark}")));
    call.returns(7).expect("executed 7");
}

/// The provider still knows the key of an operation that the server has forgotten.
fn a_forgotten_operation_is_repeated(scene: &mut Scene) {
    let once = repeating(scene, json!({"retention_ms": HOUR_MS}));
    let mut call = once.run_with("young", aged(2 * HOUR_MS));
    call.returns(7).expect("began");
    call.expect("executed 7");
    assert_eq!(begins(scene), [Begin::Plain, TAKEOVER]);
    let mut call = once.run_with("old", aged(24 * HOUR_MS));
    assert_eq!(call.expect("abandoned")["forgotten"], true);
    let harmless = repeating(scene, json!({"repeat_unlimited": true}));
    let mut call = harmless.run_with("harmless", aged(WEEK_MS + 24 * HOUR_MS));
    call.returns(7).expect("began");
    call.expect("executed 7");
}

/// Only the server knows the age, because these calls have no `created_at`.
fn an_operation_is_repeatable_only_for_repeat_for(scene: &mut Scene) {
    let rows = [
        (22, json!({}), "began"),
        (23, json!({}), "resolving"),
        (2, json!({"repeat_for_ms": HOUR_MS}), "resolving"),
        (30, json!({"repeat_for_ms": 31 * HOUR_MS}), "began"),
        (140, json!({"repeat_unlimited": true}), "began"),
    ];
    for (key, (hours, options, expected)) in rows.into_iter().enumerate() {
        let age_ms = hours * HOUR_MS;
        scene.ask(&format!(
            "IDEM {key} BEGIN - {} {WEEK_MS} HOLD 1 KEEP AGE {age_ms}",
            marked()
        ));
        scene.wait_until_abandoned(&key.to_string());
        let mut call = repeating(scene, options).resolving().run(&key.to_string());
        call.returns(7).expect(expected);
    }
}

/// The earlier attempt may have charged. A released record would let a retry run after `repeat_for`.
fn only_a_first_attempt_aborts(scene: &mut Scene) {
    let once = repeating(scene, json!({"retry_for_ms": 0}));
    once.began("first").tell("no_effect").expect("error no_effect");
    assert_eq!(scene.proxy.take(), "BEGIN ABORT");

    scene.abandon_as("refused", &marked());
    once.began("refused").tell("no_effect").expect("error no_effect");
    scene.abandon_as("lost", &marked());
    scene
        .proxy
        .once("BEGIN", Fault::Delay(Duration::ZERO, Duration::ZERO));
    scene.proxy.once("BEGIN", Fault::LoseReply);
    once.run("lost").expect("error store");
    once.idle().expect("idle");
    assert_eq!(scene.proxy.take(), "BEGIN BEGIN BEGIN BEGIN");
    assert_eq!([scene.state("refused"), scene.state("lost")], ["pending"; 2]);
}

/// An operator has listed the abandoned record, and aborts it after the repeat has begun.
fn a_repeat_has_its_own_owner_and_hold(scene: &mut Scene) {
    scene.abandon_as("k", &marked());
    let mut call = repeating(scene, json!({})).began("k");
    assert!(!scene.is_abandoned("k"));
    scene.ask(&format!("IDEM k ABORT - {}", marked()));
    assert_eq!(scene.state("k"), "pending");
    call.returns(7).expect("executed 7");
}

/// While this call waits, older code can acquire the operation and abandon it.
fn each_repeat_follows_its_own_abandoned(scene: &mut Scene) {
    scene.abandon("k");
    let owner = marked();
    let abandoned = format!(
        "*3\r\n$9\r\nabandoned\r\n${}\r\n{owner}\r\n$1\r\n1\r\n",
        owner.len()
    );
    for reply in [abandoned, "*1\r\n$7\r\npending\r\n".to_owned()] {
        scene.proxy.once("BEGIN", Fault::Reply(reply));
    }
    repeating(scene, json!({"wait_ms": 60_000}))
        .run("k")
        .expect("abandoned");
    assert_eq!(begins(scene), [Begin::Plain, TAKEOVER, Begin::Plain]);
}

fn wrong_combinations_name_both_options(scene: &mut Scene) {
    for (options, other) in [
        (
            json!({"repeatable": true, "abort_on_error": true}),
            "abort_on_error",
        ),
        (
            json!({"repeatable": true, "keep_unresolved": false}),
            "keep_unresolved",
        ),
        (json!({"repeat_for_ms": HOUR_MS}), "repeat_for"),
    ] {
        let error = scene.try_open(options).err().expect(other);
        assert_invalid(&error, "repeatable");
        assert_invalid(&error, other);
    }
    let never = scene.try_open(json!({"repeatable": true, "repeat_for_ms": 0}));
    assert_invalid(&never.err().expect("repeat_for is 0"), "repeat_for");
}

/// A queue with a few quick attempts would use them all within the hold.
fn pending_says_when_to_retry(scene: &mut Scene) {
    let mut first = scene.open(json!({})).began("k");
    let once = scene.open(json!({"hold_ms": 45_000}));
    let error = once
        .run_with("k", json!({"value_only": true}))
        .expect("error pending");
    assert_eq!(error["retry_after_ms"], 45_000);
    first.returns(7).expect("executed 7");
}
