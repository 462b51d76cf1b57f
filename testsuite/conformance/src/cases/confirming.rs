//! Lost replies must leave no key pending, and must never free a key whose work has run.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::case::list;
use crate::proxy::Fault;
use crate::scene::Scene;

list!(confirming, Scene:
    a_lost_begin_is_given_back_and_never_resent,
    a_begin_that_arrives_after_its_abort_is_removed,
    a_retry_does_not_wait_for_the_next_abort,
    a_refused_begin_needs_no_abort,
    a_failed_abort_is_repeated_and_hides_no_error,
    complete_is_repeated_with_the_same_bytes,
    a_rejected_complete_is_final,
    a_result_survives_a_restart_during_the_work,
    confirming_ends_at_the_deadline,
    a_kept_record_is_confirmed_for_one_retention,
    a_silent_server_causes_a_timeout,
);

fn a_lost_begin_is_given_back_and_never_resent(scene: &mut Scene) {
    let once = scene.open(json!({"retry_for_ms": 0}));
    scene.proxy.once("BEGIN", Fault::LoseReply);
    scene.proxy.once("ABORT", Fault::LoseCommand);
    once.run("k").expect("error store");
    once.idle().expect("idle");
    assert_eq!(
        [scene.proxy.take(), scene.state("k")],
        ["BEGIN ABORT ABORT", "missing"]
    );
    once.executes("k");
}

fn a_begin_that_arrives_after_its_abort_is_removed(scene: &mut Scene) {
    let once = scene.open(json!({"retry_for_ms": 0}));
    scene.proxy.once("BEGIN", Fault::LoseCommand);
    once.run("k").expect("error store");
    // The second ABORT shows that the first one has its reply.
    scene.proxy.wait_for("ABORT", 2);
    assert!(
        scene
            .deliver(&scene.proxy.commands("BEGIN")[0])
            .contains("acquired")
    );
    scene.wait_for("k", "missing");
}

fn a_retry_does_not_wait_for_the_next_abort(scene: &mut Scene) {
    let once = scene.open(json!({"retry_for_ms": 0}));
    scene.proxy.once("BEGIN", Fault::LoseCommand);
    once.run("k").expect("error store");
    // The next ABORT is due in 7 s.
    scene.proxy.wait_for("ABORT", 3);
    scene.deliver(&scene.proxy.commands("BEGIN")[0]);
    once.executes("k");
}

fn a_refused_begin_needs_no_abort(scene: &mut Scene) {
    let once = scene.open(json!({"retry_for_ms": 0}));
    scene.ask("HSET hash field value");
    once.run("hash").expect("error store");
    for code in ["READONLY", "OOM", "MISCONF", "NOREPLICAS", "IOERR"] {
        scene
            .proxy
            .once("BEGIN", Fault::refuse(&format!("{code} refused")));
        once.run("k").expect("error store");
    }
    once.idle().expect("idle");
    assert_eq!(scene.proxy.take(), ["BEGIN"; 6].join(" "));
}

fn a_failed_abort_is_repeated_and_hides_no_error(scene: &mut Scene) {
    let once = scene.open(json!({"abort_on_error": true}));
    for (key, fault, state) in [
        ("a", Fault::LoseCommand, "missing"),
        ("b", Fault::refuse("ERR unknown action"), "pending"),
    ] {
        scene.proxy.once("ABORT", fault);
        once.began(key).tell("fail").expect("error work");
        once.idle().expect("idle");
        assert_eq!(scene.state(key), state);
    }
}

fn complete_is_repeated_with_the_same_bytes(scene: &mut Scene) {
    let once = scene.open(json!({"abort_on_error": true}));
    let codes = ["READONLY", "OOM", "MISCONF", "NOREPLICAS", "LOADING", "IOERR"];
    let refusals = codes.map(|code| Fault::refuse(&format!("{code} refused")));
    for (key, fault) in [Fault::LoseCommand, Fault::LoseReply]
        .into_iter()
        .chain(refusals)
        .enumerate()
    {
        scene.proxy.once("COMPLETE", fault);
        once.executes(&key.to_string());
        let completes = scene.proxy.commands("COMPLETE");
        assert_eq!(scene.proxy.take(), "BEGIN COMPLETE COMPLETE");
        assert_eq!(completes[0], completes[1]);
    }
}

fn a_rejected_complete_is_final(scene: &mut Scene) {
    let once = scene.open(json!({"abort_on_error": true, "confirm_for_ms": 10_000}));
    let mut call = once.began("k");
    scene.ask("SET k text");
    call.returns(7).expect("error unstorable 7");
    once.idle().expect("idle");
    assert_eq!(scene.proxy.take(), "BEGIN COMPLETE");
}

fn a_result_survives_a_restart_during_the_work(scene: &mut Scene) {
    let mut node = scene.use_own_server();
    let once = scene.open(json!({"retry_for_ms": 0, "confirm_for_ms": 200}));
    let mut call = once.began("k");
    node.kill();
    call.returns(7).expect("error unconfirmed 7");
    let mut idle = once.idle();
    once.run("other").expect("error store");
    assert_eq!(idle.try_next(Duration::ZERO), None);
    node.start();
    idle.expect("idle");
    assert_eq!(scene.state("k"), "completed");
    once.run("k").expect("replayed 7");
}

fn confirming_ends_at_the_deadline(scene: &mut Scene) {
    let once = scene.open(json!({"retention_ms": 3000, "confirm_for_ms": 200, "keep_unresolved": false}));
    scene.proxy.always("COMPLETE", Fault::LoseCommand);
    let mut call = once.run("k");
    call.returns(7).expect("began");
    call.expect("error unconfirmed 7");
    once.idle().expect("idle");
}

/// A kept record has no deadline. A confirmer that counts from BEGIN stops 5 s after the first COMPLETE, instead of 10 s.
fn a_kept_record_is_confirmed_for_one_retention(scene: &mut Scene) {
    let once = scene.open(json!({"retention_ms": 10_000, "confirm_for_ms": 200}));
    scene.proxy.always("COMPLETE", Fault::LoseCommand);
    let mut call = once.began("k");
    std::thread::sleep(Duration::from_secs(5));
    let returned = Instant::now();
    call.returns(7).expect("error unconfirmed 7");
    once.idle().expect("idle");
    assert!(returned.elapsed() > Duration::from_secs(9));
}

fn a_silent_server_causes_a_timeout(scene: &mut Scene) {
    scene.store["timeout_ms"] = 3000.into();
    let once = scene.open(json!({"retry_for_ms": 0}));
    scene.proxy.once("BEGIN", Fault::Silence);
    once.run("k").expect("error store");
    // The silent connection must not be used again.
    once.executes("other");
}
