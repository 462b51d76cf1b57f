//! `retry_for` repeats BEGIN.

use serde_json::json;

use crate::agent::Executor;
use crate::case::list;
use crate::proxy::Fault;
use crate::scene::{Scene, vector_list};

list!(retries, Scene:
    a_restart_fails_no_call,
    a_late_copy_of_begin_is_removed,
    a_token_whose_hold_has_ended_is_replaced,
    a_refused_begin_does_not_start_the_hold,
    a_lost_begin_is_repeated_with_its_token,
    the_error_code_decides,
    failed_work_stays_pending_after_a_lost_begin,
);

fn retrying(scene: &Scene, mut options: serde_json::Value) -> Executor {
    options["retry_for_ms"] = 60_000.into();
    scene.open(options)
}

/// The number of tokens that BEGIN has carried.
fn owners(scene: &Scene) -> usize {
    let mut begins = scene.proxy.commands("BEGIN");
    begins.dedup_by_key(|begin| begin.owner());
    begins.len()
}

/// The pauses after these refusals take 3.3 s.
fn refuse_for_a_hold(scene: &Scene) {
    (0..17).for_each(|_| {
        scene
            .proxy
            .once("BEGIN", Fault::refuse("MISCONF The disk is full"))
    });
}

fn a_restart_fails_no_call(scene: &mut Scene) {
    let mut node = scene.use_own_server();
    let once = scene.open(json!({}));
    once.executes("before");
    node.kill();
    let mut call = once.run("k");
    let address = scene.store["urls"][0]
        .as_str()
        .unwrap()
        .trim_start_matches("redis://");
    scene.agent.process.logged(address);
    node.start();
    call.returns(7).expect("began");
    call.expect("executed 7");
}

/// The first BEGIN is still in the network when an ABORT with its token replies 1.
fn a_late_copy_of_begin_is_removed(scene: &mut Scene) {
    let once = retrying(scene, json!({"abort_on_error": true}));
    scene.proxy.once("BEGIN", Fault::LoseCommand);
    once.began("k").tell("fail").expect("error work");
    scene.proxy.wait_for("ABORT", 2);
    assert!(
        scene
            .deliver(&scene.proxy.commands("BEGIN")[0])
            .contains("acquired")
    );
    scene.wait_for("k", "missing");
}

/// The next reply is `acquired` after a lost command, and `abandoned` after a lost reply.
fn a_token_whose_hold_has_ended_is_replaced(scene: &mut Scene) {
    for (key, fault) in [("a", Fault::LoseCommand), ("b", Fault::LoseReply)] {
        scene.proxy.once("BEGIN", fault);
        refuse_for_a_hold(scene);
        retrying(scene, json!({"hold_ms": 3000}))
            .resolving()
            .executes(key);
        assert_eq!(owners(scene), 2);
        // INSPECT precedes each question to the resolver. It can come after the ABORT of the old token, and the resolver then
        // hears nothing.
        let commands = scene.proxy.take();
        assert!(!commands.contains("INSPECT"), "{commands}");
    }
}

fn a_refused_begin_does_not_start_the_hold(scene: &mut Scene) {
    refuse_for_a_hold(scene);
    retrying(scene, json!({"hold_ms": 3000})).executes("k");
    assert_eq!(owners(scene), 1);
}

fn a_lost_begin_is_repeated_with_its_token(scene: &mut Scene) {
    let once = retrying(scene, json!({}));
    for (key, fault, commands) in [
        ("a", Fault::LoseCommand, "BEGIN BEGIN COMPLETE"),
        ("b", Fault::LoseReply, "BEGIN BEGIN COMPLETE"),
        ("c", Fault::Repeat, "BEGIN COMPLETE"),
    ] {
        scene.proxy.once("BEGIN", fault);
        once.executes(key);
        once.idle().expect("idle");
        assert_eq!((owners(scene), scene.proxy.take().as_str()), (1, commands));
    }
}

fn the_error_code_decides(scene: &mut Scene) {
    let once = retrying(scene, json!({}));
    let refuse =
        |error: &serde_json::Value| scene.proxy.once("BEGIN", Fault::refuse(error.as_str().unwrap()));
    for error in vector_list("/retry/final") {
        refuse(&error);
        once.run("k").expect("error store");
    }
    scene.proxy.take();
    vector_list("/retry/repeated").iter().for_each(refuse);
    once.executes("k");
    assert_eq!((owners(scene), scene.proxy.commands("ABORT").len()), (1, 0));
    scene
        .proxy
        .always("BEGIN", Fault::refuse("MISCONF The disk is full"));
    scene
        .open(json!({"retry_for_ms": 200}))
        .run("other")
        .expect("error store");
}

fn failed_work_stays_pending_after_a_lost_begin(scene: &mut Scene) {
    let once = retrying(scene, json!({}));
    scene.proxy.once("BEGIN", Fault::LoseReply);
    once.began("k").tell("fail").expect("error work");
    once.idle().expect("idle");
    assert_eq!(scene.state("k"), "pending");
}
