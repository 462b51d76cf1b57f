//! Operations, their steps, and the no-effect error.

use std::time::Duration;

use idem_harness::shards::key_in;
use idem_harness::wait::wait_until;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::agent::{Executor, assert_invalid};
use crate::case::list;
use crate::library::Library;
use crate::proxy::Fault;
use crate::scene::{Scene, vector_list};

list!(operations, Scene:
    a_step_is_renewed_with_its_operation,
    a_step_is_renewed_across_a_slot_move,
    a_paused_worker_begins_no_step_and_has_a_lower_token,
    a_token_keeps_63_bits,
    another_language_resumes_after_a_kill,
    a_step_is_aborted_unrun_after_the_hold,
    a_step_waits_for_its_twin,
    an_abandoned_step_ends_the_attempt,
    steps_need_resumable,
    an_abandoned_step_needs_a_decision,
    an_unstored_step_ends_the_attempt,
    a_step_of_another_request_is_a_conflict,
    a_step_with_another_input_is_a_conflict,
    a_failed_step_ends_the_attempt,
    a_running_step_is_stored_after_another_has_failed,
    no_effect_aborts_only_the_innermost_record,
    keys_equal_the_vectors,
    bad_names_are_refused,
    bad_options_are_refused,
    resumable_needs_steps,
);

fn fence(began: &Value) -> u64 {
    began["fence"].as_str().unwrap().parse().unwrap()
}

fn a_step_is_renewed_with_its_operation(scene: &mut Scene) {
    let mut call = scene
        .open_resumable(json!({"hold_ms": 4500, "renew_for_ms": 600_000}))
        .operating("k");
    call.step("s", "").expect("began s");
    scene.proxy.wait_for("EXTEND#s", 4);
    assert!(!scene.is_abandoned("k") && !scene.is_abandoned("k#s"));
    scene.resolve("k#s", None);
    assert_eq!(call.signalled().outcome()["kind"], "hold_lost");
    scene.wait_until_abandoned("k");
}

fn a_step_is_renewed_across_a_slot_move(scene: &mut Scene) {
    let shards = scene.use_shards(&[1, 1]);
    let slots = shards[0].record().owned.to_string();
    // The hash tag puts the operation and its first step on the source.
    let key = format!("{{{}}}", key_in("", &slots));
    let once = scene.open_resumable(json!({"hold_ms": 6000, "renew_for_ms": 600_000}));
    let mut call = once.operating(&key);
    call.step("s", "").expect("began s");
    shards.move_slots(0, 1, &slots);
    wait_until("the target has renewed both records twice", || {
        shards[1].primary().info("idem_extended").parse::<u64>().unwrap() >= 4
    });
    call.returns(1).expect("stepped s 1");
    call.returns(7).expect("executed 7");
}

/// A token of a slot that has often moved does not fit a floating-point number.
fn a_token_keeps_63_bits(scene: &mut Scene) {
    let token = (1 << 63) - 1;
    let reply = format!("*2\r\n$8\r\nacquired\r\n$19\r\n{token}\r\n");
    scene.proxy.once("BEGIN", Fault::Reply(reply));
    let once = scene.open(json!({"keep_unresolved": false}));
    assert_eq!(fence(&once.operate("k").expect("began")), token);
}

fn a_paused_worker_begins_no_step_and_has_a_lower_token(scene: &mut Scene) {
    let successor = scene.open(json!({"resumable": true}));
    let agent = scene.use_own_agent(scene.library);
    let mut old = scene
        .open(json!({"hold_ms": 3000, "renew_for_ms": 600_000, "resumable": true}))
        .operate("k");
    let old_fence = fence(&old.expect("began"));
    agent.process.signal(Signal::STOP);
    scene.wait_until_abandoned("k");
    let mut new = successor.operate("k");
    assert!(fence(&new.expect("began")) > old_fence);
    old.step("s", "");
    agent.process.signal(Signal::CONT);
    assert_eq!(old.outcome()["kind"], "hold_lost");
    assert_eq!(scene.proxy.commands("BEGIN#s"), []);
    new.runs("s", 1);
}

fn another_language_resumes_after_a_kill(scene: &mut Scene) {
    let successor = scene.open(json!({"resumable": true}));
    let agent = scene.use_own_agent(Library::Rust);
    let mut old = scene
        .open(json!({"hold_ms": 4000, "resumable": true}))
        .operating("k");
    old.runs("first", 1);
    agent.process.signal(Signal::KILL);
    scene.wait_until_abandoned("k");
    scene.proxy.take();
    let mut call = successor.operating("k");
    call.step("first", "").expect("stepped first 1");
    call.runs("second", 2);
    call.returns(7).expect("executed 7");
    assert_eq!(
        scene.proxy.take(),
        "BEGIN ABORT BEGIN BEGIN#first BEGIN#second COMPLETE#second COMPLETE"
    );
    // A failed attempt stays pending, so that operators see it.
    successor.operating("failed").tell("fail").expect("error work");
    successor.operate("failed").expect("pending");
    let is_marked = |key| scene.field(key, "owner").starts_with("resumable-");
    assert!(is_marked("failed") && !is_marked("k#second"));
}

/// The step's BEGIN is answered after the operation's hold, and within its own.
fn a_step_is_aborted_unrun_after_the_hold(scene: &mut Scene) {
    let delay = Fault::Delay(Duration::ZERO, Duration::from_millis(2200));
    scene.proxy.once("COMPLETE#first", delay.clone());
    scene.proxy.once("BEGIN#late", delay);
    let mut call = scene.open_resumable(json!({"hold_ms": 4300})).operating("k");
    call.runs("first", 1);
    assert_eq!(call.step("late", "").outcome()["kind"], "hold_lost");
    scene.proxy.wait_for("ABORT#late", 1);
    scene.wait_for("k#late", "missing");
}

fn a_step_waits_for_its_twin(scene: &mut Scene) {
    scene.plant_step("k", 600_000);
    let mut call = scene.open_resumable(json!({})).operating("k");
    call.step("s", "repeatable");
    scene.proxy.wait_for("BEGIN#s", 3);
    scene.resolve("k#s", Some("8"));
    call.expect("stepped s 8");

    scene.plant_step("slow", 600_000);
    let mut call = scene
        .open_resumable(json!({"hold_ms": 4500, "renew_for_ms": 600_000}))
        .operating("slow");
    call.step("s", "repeatable").ends("error pending s");
}

fn an_abandoned_step_ends_the_attempt(scene: &mut Scene) {
    scene.abandon_step("k");
    let once = scene.open(json!({"resumable": true}));
    let error = once
        .operating("k")
        .step("s", "")
        .step("next", "")
        .ends("error abandoned s");
    assert!(error["message"].as_str().unwrap().contains("step"), "{error}");
    once.idle().expect("idle");
    assert_eq!(scene.proxy.take(), "BEGIN BEGIN#s");
}

/// The resolver of such an executor would complete an abandoned operation, and its remaining steps would never run.
fn steps_need_resumable(scene: &mut Scene) {
    for (key, options) in [json!({}), json!({"resolver": true}), json!({"repeatable": true})]
        .into_iter()
        .enumerate()
    {
        let once = scene.open(options);
        let mut call = once.operating(&key.to_string());
        assert_invalid(&call.step("s", "").returns(7).outcome(), "resumable");
        once.idle().expect("idle");
        assert_eq!(scene.proxy.take(), "BEGIN");
    }
}

fn an_abandoned_step_needs_a_decision(scene: &mut Scene) {
    let once = scene.open_resumable(json!({}));
    let reach = |key, flag, next| {
        scene.abandon_step(key);
        let mut call = once.operating(key);
        call.step("s", flag).expect(next);
        call
    };
    reach("repeatable", "repeatable", "began s")
        .returns(1)
        .expect("stepped s 1");
    reach("done", "resolver", "resolving")
        .returns(8)
        .expect("stepped s 8");
    assert_eq!(scene.state("done#s"), "completed");
    reach("undone", "resolver", "resolving")
        .tell("run_again")
        .expect("began s");
    reach("unknown", "resolver", "resolving")
        .tell("unknown")
        .ends("error abandoned s");
    scene.abandon_step("plain");
    once.operating("plain").step("s", "").ends("error abandoned s");
}

fn an_unstored_step_ends_the_attempt(scene: &mut Scene) {
    let mut call = scene.open_resumable(json!({})).operating("resolved");
    call.step("s", "").expect("began s");
    scene.resolve("resolved#s", Some("8"));
    assert_eq!(call.returns(1).returns(7).outcome()["kind"], "hold_lost");

    scene
        .proxy
        .always("COMPLETE#s", Fault::refuse("MISCONF The disk is full"));
    let mut call = scene
        .open_resumable(json!({"settle_for_ms": 200}))
        .operating("unsettled");
    call.step("s", "").expect("began s");
    // The error has no value, because the caller would take it for that of the operation.
    call.returns(1).ends("error unsettled s");
    scene.proxy.heal();
    scene.wait_for("unsettled#s", "completed");

    scene.proxy.once("BEGIN#s", Fault::LoseReply);
    scene
        .open_resumable(json!({}))
        .operating("lost")
        .step("s", "")
        .ends("error store s");
    assert_eq!(scene.proxy.commands("COMPLETE"), []);
}

fn a_step_of_another_request_is_a_conflict(scene: &mut Scene) {
    let once = scene.open_resumable(json!({}));
    once.operating("k").runs("s", 1);
    scene.resolve("k", None);
    let mut call = once.run_with("k", json!({"operation": true, "fingerprint": "another amount"}));
    call.expect("began");
    call.step("s", "").ends("error conflict s");
}

/// A loop numbers its steps, and the next attempt sees its items in another order.
fn a_step_with_another_input_is_a_conflict(scene: &mut Scene) {
    let once = scene.open_resumable(json!({}));
    let mut first = once.operating("k");
    for (name, payee) in [("payout-0", "ann"), ("payout-1", "bob")] {
        first.step_with(name, json!({"fingerprint": payee})).returns(1);
        first.expect(&format!("began {name}"));
        first.expect(&format!("stepped {name} 1"));
    }
    scene.resolve("k", None);
    let mut second = once.operating("k");
    second
        .step_with("payout-0", json!({"fingerprint": "ann"}))
        .expect("stepped payout-0 1");
    second
        .step_with("payout-1", json!({"fingerprint": "eve"}))
        .ends("error conflict payout-1");
}

/// The work catches the failure of one bank, and tries another. The next attempt would charge the first bank too.
fn a_failed_step_ends_the_attempt(scene: &mut Scene) {
    let once = scene.open_resumable(json!({}));
    for (flag, failure, last, kind, commands) in [
        ("", "no_effect", "return", "no_effect", "BEGIN BEGIN#a ABORT#a"),
        ("", "no_effect", "fail", "no_effect", "BEGIN BEGIN#a ABORT#a"),
        ("", "fail", "no_effect", "work", "BEGIN BEGIN#a"),
        ("", "fail", "return", "work", "BEGIN BEGIN#a"),
        ("repeatable", "fail", "rethrow", "work", "BEGIN BEGIN#a"),
    ] {
        let mut call = once.operating(&format!("{failure}-{last}"));
        call.step("a", flag).tell(failure).expect("began a");
        let error = call.step("b", "").tell(last).outcome();
        // Some libraries pass the work's own exception on, which has no room for the step.
        let is_first_step = error["step"] == "a" || error["step"].is_null();
        assert!(
            error["event"] == "error" && error["kind"] == kind && is_first_step,
            "{failure}, then {last}: {error}"
        );
        once.idle().expect("idle");
        assert_eq!(scene.proxy.take(), commands, "{failure}, then {last}");
    }
}

/// An agent's work does one thing at a time, so the failing step runs inside the other one.
fn a_running_step_is_stored_after_another_has_failed(scene: &mut Scene) {
    let mut call = scene.open_resumable(json!({})).operating("k");
    call.step("outer", "").expect("began outer");
    call.step("inner", "").tell("fail").expect("began inner");
    call.returns(1).returns(7);
    scene.wait_for("k#outer", "completed");
    let mut event = call.outcome();
    if event["event"] == "stepped" {
        event = call.outcome();
    }
    assert_eq!([&event["kind"], &json!(scene.state("k"))], ["work", "pending"]);
}

fn no_effect_aborts_only_the_innermost_record(scene: &mut Scene) {
    let once = scene.open(json!({}));
    once.began("k").tell("no_effect").expect("error no_effect");
    once.operating("k").tell("no_effect").expect("error no_effect");
    assert_eq!(scene.proxy.take(), "BEGIN ABORT BEGIN ABORT");
    let once = scene.open_resumable(json!({}));
    let mut call = once.operating("k");
    call.step("s", "").tell("no_effect").expect("began s");
    assert_eq!(call.tell("rethrow").outcome()["kind"], "no_effect");
    once.idle().expect("idle");
    assert_eq!(scene.proxy.take(), "BEGIN BEGIN#s ABORT#s");
}

fn keys_equal_the_vectors(scene: &mut Scene) {
    for vector in vector_list("/operations") {
        let once = scene.open_resumable(json!({"prefix": vector["prefix"], "hold_ms": 50_000}));
        let fields = json!({"operation": true, "fingerprint": vector["fingerprint"], "retention_ms": 70_000});
        let (mut call, name) = (
            once.run_with(vector["key"].as_str().unwrap(), fields),
            vector["name"].as_str().unwrap(),
        );
        assert_eq!(call.expect("began")["key"], vector["key"]);
        call.send(json!({"do": "derive", "name": name}));
        call.expect(&format!("derived {}", vector["derived"]));
        call.runs(name, 1);
        let step = scene.proxy.commands(&format!("BEGIN#{name}")).remove(0);
        assert_eq!(
            [&vector["step_key"], &vector["step_fingerprint"]],
            [&step.word(1), &step.word(3)]
        );
        assert_eq!(step.terms(), "604800000 HOLD 50000 KEEP AGE");
    }
}

fn bad_names_are_refused(scene: &mut Scene) {
    let once = scene.open_resumable(json!({}));
    once.operate("a#b").expect("error invalid");
    scene
        .open_resumable(json!({"prefix": "a#"}))
        .operate("b")
        .expect("error invalid");
    assert_eq!(scene.proxy.take(), "");
    for (key, name) in ["", "a b", "a#b", "é", "a\n", &"x".repeat(65), "twice"]
        .into_iter()
        .enumerate()
    {
        let mut call = once.operating(&key.to_string());
        call.runs("twice", 1);
        assert_eq!(
            call.step(name, "").returns(7).outcome()["kind"],
            "invalid",
            "{name}"
        );
        assert_eq!(scene.proxy.take(), "BEGIN BEGIN#twice COMPLETE#twice");
    }
    once.operating("longest").runs(&"x".repeat(64), 1);
}

fn bad_options_are_refused(scene: &mut Scene) {
    let expiring = scene.try_open(json!({"resumable": true, "keep_unresolved": false}));
    assert_invalid(
        &expiring
            .err()
            .expect("an expired operation would repeat its steps"),
        "keep_unresolved",
    );
    for (step, name) in [
        (json!({"repeat_for_ms": 60_000}), "repeatable"),
        (json!({"repeatable": true, "repeat_for_ms": 0}), "repeat_for"),
        (json!({"fingerprint": "x".repeat(129)}), "fingerprint"),
    ] {
        let mut call = scene.open_resumable(json!({})).operating(name);
        assert_invalid(&call.step_with("s", step).returns(7).outcome(), name);
        assert_eq!(scene.proxy.take(), "BEGIN");
    }
}

/// Each of these set-ups could repeat an effect. A library refuses it at construction, or at the call.
fn resumable_needs_steps(scene: &mut Scene) {
    for (options, operation) in [
        (json!({"resumable": true}), false),
        (json!({"resumable": true, "abort_on_error": true}), true),
        (json!({"resumable": true, "resolver": true}), true),
    ] {
        let run = |once: Executor| once.run_with("k", json!({"operation": operation})).outcome();
        assert_eq!(
            scene.try_open(options).map_or_else(|error| error, run)["kind"],
            "invalid"
        );
    }
    assert_eq!(scene.proxy.take(), "");
}
