//! KEEP and AGE: a record that the server has forgotten must not run its work again.

use std::time::{Duration, Instant};

use idem_harness::shards::key_in;
use idem_harness::wait::wait_until;
use serde_json::{Value, json};

use crate::agent::{merged, now_ms};
use crate::case::list;
use crate::proxy::Fault;
use crate::scene::{Scene, vectors};

list!(forgetting, Scene:
    a_failover_and_a_slot_move_cause_no_doubt,
    an_unresolved_operation_outlives_its_retention,
    an_expired_step_is_not_repeated,
    run_again_can_meet_a_second_abandoned,
    endless_abandoned_replies_end_the_call,
    a_late_retry_is_forgotten,
    each_begin_has_a_new_age,
    a_step_has_the_age_of_its_operation,
    steps_of_a_new_server_are_not_in_doubt,
    steps_live_for_resume_for,
    a_step_is_repeatable_only_for_repeat_for,
    a_repeat_never_releases_its_step,
    a_lost_reply_does_not_release_a_repeated_step,
    a_repeat_has_its_own_owner_and_hold,
);

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The fields of a call whose operation was created `age_ms` ago.
fn aged(age_ms: u64) -> Value {
    json!({"created_at_ms": now_ms() - age_ms})
}

#[track_caller]
fn assert_forgotten(event: &Value, is_forgotten: bool) {
    assert_eq!(event["forgotten"], is_forgotten, "{event}");
    if event["event"] == "error" && is_forgotten {
        let message = event["message"].as_str().unwrap();
        let is_helpful = ["forgotten", "resolver", "horizon"].map(|word| message.contains(word));
        assert_eq!(is_helpful, [true; 3], "{event}");
    }
}

/// All operations are created before the faults, and a failover or a move that raised the horizon would put them in doubt.
fn a_failover_and_a_slot_move_cause_no_doubt(scene: &mut Scene) {
    let mut shards = scene.use_shards(&[3, 1]);
    let slots = shards[0].record().owned.to_string();
    // The hash tag puts all records on the source.
    let (tag, created) = (key_in("", &slots), aged(0));
    let once = scene.open_resumable(json!({}));
    let begin = |name: &str| once.operating_with(&format!("{{{tag}}}{name}"), created.clone());
    let mut running = begin("running");
    let cluster = shards[0].cluster();
    cluster[cluster.wait_until_whole()].kill();
    running.runs("failover", 1);
    begin("failover").runs("s", 1).returns(7).expect("executed 7");
    shards.all[0].start();
    shards.begin_move(0, 1, &slots);
    running.runs("moving", 1);
    shards.move_slots(0, 1, &slots);
    begin("moved").runs("s", 1).returns(7).expect("executed 7");
    running.runs("moved", 1).returns(7).expect("executed 7");
}

/// The work charges a card and then fails. No retry arrives within the retention.
fn an_unresolved_operation_outlives_its_retention(scene: &mut Scene) {
    let once = scene.open(json!({"retention_ms": 3000}));
    let expiring = scene.open(json!({"retention_ms": 3000, "keep_unresolved": false}));
    once.began("kept").tell("fail").expect("error work");
    expiring.began("expired").tell("fail").expect("error work");
    scene.wait_for("expired", "missing");
    assert_forgotten(&once.run("kept").expect("abandoned"), false);
    let mut call = once.run_with("kept", json!({"value_only": true}));
    assert_forgotten(&call.expect("error abandoned"), false);
    expiring.executes("expired");
}

/// A worker fails after its step `ledger`. The retries arrive after the retention, and have no `created_at`.
fn an_expired_step_is_not_repeated(scene: &mut Scene) {
    let options = json!({"retention_ms": 3000, "resumable": true});
    let patient = scene.open(options.clone());
    let hasty = scene.open(merged(options, json!({"resume_for_ms": 3000})));
    for (once, key) in [(&patient, "stored"), (&hasty, "resolved"), (&hasty, "expired")] {
        let mut call = once.operating(key);
        call.runs("ledger", 1).tell("fail").expect("error work");
    }
    scene.wait_for("expired#ledger", "missing");

    let mut call = patient.operating("stored");
    call.step("ledger", "").expect("stepped ledger 1");
    call.runs("receipt", 2);

    let mut call = hasty.operating("expired");
    assert_forgotten(&call.step("ledger", "").ends("error abandoned ledger"), true);

    let mut call = hasty.operating_with("resolved", json!({"step_resolver": true}));
    call.step("ledger", "").returns(1);
    assert_forgotten(&call.expect("resolving ledger"), true);
    call.expect("stepped ledger 1");
    // The server cannot tell a step that never began from one that has expired.
    call.step("receipt", "").tell("run_again").returns(2).returns(7);
    for event in [
        "resolving receipt",
        "began receipt",
        "stepped receipt 2",
        "executed 7",
    ] {
        call.expect(event);
    }
}

/// The abandoned records are older than the horizon, so the server may have lost a later attempt too.
fn run_again_can_meet_a_second_abandoned(scene: &mut Scene) {
    let (node, created) = (scene.use_own_server(), aged(0));
    for key in ["early", "resolved", "resumed"] {
        scene.abandon(key);
    }
    assert_eq!(node.ask("HORIZON SET 0"), "OK");

    // The lost attempt may run for one hold after the horizon.
    let mut call = scene
        .open(json!({"resolver": true}))
        .run_with("early", created.clone());
    call.tell("run_again").expect("resolving");
    call.expect("pending");

    wait_until("the horizon is one hold old", || {
        node.ask("HORIZON")[1..].parse::<u64>().unwrap() > 3000
    });
    scene.proxy.take();
    let mut call = scene
        .open(json!({"hold_ms": 3000, "resolver": true}))
        .run_with("resolved", created.clone());
    for is_forgotten in [false, true] {
        assert_forgotten(&call.tell("run_again").expect("resolving"), is_forgotten);
    }
    call.returns(7).expect("began");
    call.expect("executed 7");
    assert_eq!(scene.proxy.take(), "BEGIN ABORT BEGIN ABORT BEGIN COMPLETE");

    let mut call = scene
        .open(json!({"hold_ms": 3000, "resumable": true}))
        .operating_with("resumed", created);
    assert_forgotten(&call.step("s", "").ends("error abandoned s"), true);
    assert_eq!(scene.proxy.take(), "BEGIN ABORT BEGIN ABORT BEGIN BEGIN#s");
}

fn endless_abandoned_replies_end_the_call(scene: &mut Scene) {
    let reply = "*3\r\n$9\r\nabandoned\r\n$14\r\ndead-forgotten\r\n$1\r\n1\r\n";
    scene.proxy.always("BEGIN", Fault::Reply(reply.to_owned()));
    let outcome = scene.open(json!({"resumable": true})).operate("k").outcome();
    assert!(
        outcome["event"] == "abandoned" || outcome["event"] == "pending",
        "{outcome}"
    );
}

/// Nine tenths of the retention are 54 minutes.
fn a_late_retry_is_forgotten(scene: &mut Scene) {
    let (young, old) = (aged(50 * MINUTE_MS), aged(55 * MINUTE_MS));
    let once = scene.open(json!({"retention_ms": HOUR_MS}));
    let mut call = once.run_with("young", young);
    call.returns(7).expect("began");
    call.expect("executed 7");
    once.run_with("young", old.clone()).expect("replayed 7");

    assert_forgotten(&once.run_with("old", old.clone()).expect("abandoned"), true);
    let mut call = once.run_with("old", merged(old.clone(), json!({"value_only": true})));
    assert_forgotten(&call.expect("error abandoned"), true);

    let resolving = scene.open(json!({"retention_ms": HOUR_MS, "resolver": true}));
    let mut call = resolving.run_with("old", old.clone());
    assert_forgotten(&call.returns(8).expect("resolving"), true);
    call.expect("replayed 8");
    once.run_with("old", old.clone()).expect("replayed 8");

    scene.proxy.take();
    let mut call = resolving.run_with("undone", old);
    call.tell("run_again").returns(7);
    for event in ["resolving", "began", "executed 7"] {
        call.expect(event);
    }
    assert_eq!(scene.proxy.take(), "BEGIN ABORT BEGIN COMPLETE");
}

/// An age from before a long outage would hide that the record has expired since.
fn each_begin_has_a_new_age(scene: &mut Scene) {
    let once = scene.open_resumable(json!({"retry_for_ms": 60_000, "wait_ms": 60_000}));
    let created_at_ms = now_ms() - HOUR_MS;
    for name in ["BEGIN", "BEGIN#s"] {
        // Either series of pauses takes 310 ms.
        let pending = Fault::Reply("*1\r\n$7\r\npending\r\n".to_owned());
        for fault in [Fault::refuse("MISCONF The disk is full"), pending] {
            (0..5).for_each(|_| scene.proxy.once(name, fault.clone()));
        }
    }
    once.operating_with("k", json!({"created_at_ms": created_at_ms}))
        .runs("s", 1);
    for name in ["BEGIN", "BEGIN#s"] {
        let ages = Vec::from_iter(scene.proxy.commands(name).iter().map(|begin| begin.age_ms()));
        let has_grown = ages[5] > ages[0] + 150 && ages[10] > ages[5] + 150;
        let is_true = ages[0] >= HOUR_MS && ages[10] <= now_ms() - created_at_ms;
        assert!(has_grown && is_true, "{name}: {ages:?}");
    }
    // The clock of the operation's creator may be ahead.
    once.operating_with("future", json!({"created_at_ms": now_ms() + 55_000}));
    assert_eq!(scene.proxy.commands("BEGIN").pop().unwrap().age_ms(), 0);
}

/// Only the server knows when the first attempt began, because this call has no `created_at`.
fn a_step_has_the_age_of_its_operation(scene: &mut Scene) {
    scene.ask(&format!("IDEM k BEGIN - dead {DAY_MS} HOLD 1 KEEP AGE {HOUR_MS}"));
    scene.wait_until_abandoned("k");
    let mut call = scene.open(json!({"resumable": true})).operating("k");
    let (began, delay) = (Instant::now(), Duration::from_millis(300));
    scene
        .proxy
        .once("COMPLETE#first", Fault::Delay(delay, Duration::ZERO));
    call.runs("first", 1);
    let least = Duration::from_millis(HOUR_MS - 1) + began.elapsed();
    call.runs("second", 2);
    let age = Duration::from_millis(scene.proxy.commands("BEGIN#second")[0].age_ms());
    assert!(age >= least, "{age:?} is below {least:?}");
}

/// A new server has a horizon. A step that seems older than its operation could fall before it.
fn steps_of_a_new_server_are_not_in_doubt(scene: &mut Scene) {
    let _node = scene.use_own_server();
    // A library that counts from the sending of BEGIN adds this delay to the age.
    let delay = Fault::Delay(Duration::from_millis(300), Duration::ZERO);
    scene.proxy.once("BEGIN", delay);
    let mut call = scene.open_resumable(json!({})).operating("k");
    for name in (0..10).map(|number| format!("s{number}")) {
        call.step(&name, "").expect(&format!("began {name}"));
        assert!(scene.number(&format!("k#{name}"), "created_ms") >= scene.number("k", "created_ms"));
        call.returns(1).expect(&format!("stepped {name} 1"));
    }
}

fn steps_live_for_resume_for(scene: &mut Scene) {
    let node = scene.use_own_server();
    assert_eq!(node.ask("CONFIG SET idem-max-ttl-ms 7776000000"), "OK");
    // All times are in days: the options, the call's own retention, and the life of a step.
    for (max_retention, retention, resume_for, of_call, expected) in [
        (90, 1, None, None, 7),
        (90, 30, None, None, 30),
        (2, 1, None, None, 2),
        (90, 1, Some(3), None, 3),
        (90, 1, Some(3), Some(5), 5),
    ] {
        let mut options =
            json!({"max_retention_ms": max_retention * DAY_MS, "retention_ms": retention * DAY_MS});
        if let Some(days) = resume_for {
            options["resume_for_ms"] = json!(days * DAY_MS);
        }
        let fields = json!({"retention_ms": of_call.map(|days: u64| days * DAY_MS)});
        let mut call = scene
            .open_resumable(options)
            .operating_with(&expected.to_string(), fields);
        call.runs("s", 1);
        let begin = scene.proxy.commands("BEGIN#s").pop().unwrap();
        assert_eq!(
            begin.terms(),
            format!("{} HOLD 60000 KEEP AGE", expected * DAY_MS)
        );
    }
}

/// A provider forgets its idempotency keys too, typically after 24 hours.
fn a_step_is_repeatable_only_for_repeat_for(scene: &mut Scene) {
    let once = scene.open_resumable(json!({"retention_ms": 7 * DAY_MS}));
    let rows = [
        (22, json!({"resolver": true}), true, "began s"),
        (23, json!({}), false, "error abandoned s"),
        (23, json!({}), true, "resolving s"),
        (23, json!({"resolver": true}), true, "resolving"),
        (2, json!({"repeat_for_ms": HOUR_MS}), true, "resolving s"),
        (30, json!({"repeat_for_ms": 31 * HOUR_MS}), true, "began s"),
        (140, json!({"repeat_unlimited": true}), true, "began s"),
    ];
    for (key, (hours, step, step_resolver, expected)) in rows.into_iter().enumerate() {
        let fields = merged(aged(hours * HOUR_MS), json!({"step_resolver": step_resolver}));
        let mut call = once.operating_with(&key.to_string(), fields);
        scene.abandon_step(&key.to_string());
        call.step_with("s", merged(step, json!({"repeatable": true})));
        if expected.starts_with("error") {
            assert_forgotten(&call.ends(expected), false);
        } else {
            call.expect(expected);
            call.returns(1).expect("stepped s 1");
        }
    }
    // The same rule holds for a forgotten step, whose operation a resumable call takes over.
    let resuming = scene.open(json!({"resumable": true}));
    let mut call = resuming.operating_with("forgotten", aged(8 * DAY_MS));
    call.step_with("harmless", json!({"repeatable": true, "repeat_unlimited": true}))
        .expect("began harmless");
    call.returns(1).expect("stepped harmless 1");
    assert_forgotten(&call.step("s", "repeatable").ends("error abandoned s"), true);
}

/// The first run may have had its effect. A released record would let a retry run the step after `repeat_for`.
fn a_repeat_never_releases_its_step(scene: &mut Scene) {
    let once = scene.open(json!({"hold_ms": 4000, "resumable": true, "retention_ms": 7 * DAY_MS}));
    for (key, failure, kind) in [("refused", "no_effect", "no_effect"), ("failed", "fail", "work")] {
        scene.abandon_step(key);
        let mut call = once.operating_with(key, aged(HOUR_MS));
        call.step("s", "repeatable").tell(failure).expect("began s");
        assert_eq!(call.tell("rethrow").outcome()["kind"], kind);
        once.idle().expect("idle");
        assert_eq!(scene.proxy.take(), "BEGIN BEGIN#s BEGIN#s");

        scene.wait_until_abandoned(&format!("{key}#s"));
        let mut call = once.operating_with(key, aged(24 * HOUR_MS));
        call.step("s", "repeatable").ends("error abandoned s");
        scene.proxy.take();
    }
}

/// After any other lost reply, the library gives its token back with ABORT.
fn a_lost_reply_does_not_release_a_repeated_step(scene: &mut Scene) {
    let once = scene.open_resumable(json!({}));
    scene.abandon_step("k");
    let mut call = once.operating("k");
    scene
        .proxy
        .once("BEGIN#s", Fault::Delay(Duration::ZERO, Duration::ZERO));
    scene.proxy.once("BEGIN#s", Fault::LoseReply);
    assert_eq!(
        call.step("s", "repeatable").tell("rethrow").outcome()["event"],
        "error"
    );
    once.idle().expect("idle");
    assert_eq!(scene.proxy.take(), "BEGIN BEGIN#s BEGIN#s");
    assert_eq!(scene.state("k#s"), "pending");
}

/// An operator has listed the abandoned step, and aborts it after the repeat has begun.
fn a_repeat_has_its_own_owner_and_hold(scene: &mut Scene) {
    scene.abandon_step("k");
    let mut call = scene.open_resumable(json!({})).operating("k");
    call.step("s", "repeatable").expect("began s");
    assert!(!scene.is_abandoned("k#s"));
    let fingerprint = vectors("/operations/0/step_fingerprint");
    scene.ask(&format!("IDEM k#s ABORT {} dead", fingerprint.as_str().unwrap()));
    assert_eq!(scene.state("k#s"), "pending");
    call.returns(1).expect("stepped s 1");
}
