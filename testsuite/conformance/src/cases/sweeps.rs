//! A sweep resolves the abandoned operations of one name, and never frees a key.

use std::collections::BTreeMap;

use idem_harness::nodes::{Node, options};
use idem_harness::pair::Pair;
use idem_harness::site::Site;
use idem_harness::wait::wait_until;
use serde_json::{Value, json};

use super::encryption;
use crate::agent::{Call, Executor, summary};
use crate::case::list;
use crate::proxy::Fault;
use crate::records;
use crate::scene::Scene;

list!(sweeps, Scene:
    a_sweep_reads_pages_and_outlasts_a_restart,
    a_sweep_follows_a_failover,
    a_sweep_follows_the_switch_of_a_pair,
    a_sweep_visits_every_shard,
    a_sweep_only_completes,
    a_sweep_leaves_other_operations,
    forgotten_and_repeatable_work_is_not_asked_about,
    an_answer_is_stored_only_for_its_attempt,
    a_sweep_does_not_overrule_an_unconfirmed_result,
    a_sweep_stores_no_result_in_the_wrong_form,
    the_documented_user_sweeps_only_its_own_keys,
    a_resolvers_answer_is_counted,
);

const NAMED: &[&str] = &["NAME", "mail"];

/// Follows a sweep to its end. `answer` gives the resolver's instruction for a key, and `return` returns 7. Returns the
/// report of each key.
pub(super) fn follow(
    mut sweep: Call,
    mut answer: impl FnMut(&str) -> &'static str,
) -> BTreeMap<String, Value> {
    let mut reports = BTreeMap::new();
    loop {
        let event = sweep.next_event();
        let key = event["key"].as_str().unwrap_or_default().to_owned();
        match event["event"].as_str().unwrap() {
            "resolving" => sweep.send(json!({"do": answer(&key), "value": 7})),
            "swept" => _ = reports.insert(key, event),
            "done" => return reports,
            _ => panic!("the sweep has ended with {event}"),
        }
    }
}

/// The reports as text, such as `a:completed b:run_again`.
fn outcomes(reports: &BTreeMap<String, Value>) -> String {
    let texts = reports
        .iter()
        .map(|(key, report)| format!("{key}:{}", report["outcome"].as_str().unwrap()));
    Vec::from_iter(texts).join(" ")
}

/// Lets the work of `count` calls fail, and waits for the end of their holds. Unlike a planted record, a call finds its shard.
fn fail_calls(scene: &Scene, count: usize) -> Executor {
    let once = scene.open(json!({"hold_ms": 3000}));
    let keys = Vec::from_iter((0..count).map(|key| key.to_string()));
    for key in &keys {
        let mut call = once.operating_with(key, json!({"name": "mail"}));
        call.tell("fail").expect("error work");
    }
    for key in &keys {
        wait_until("the hold has ended", || {
            summary(&once.run(key).next_event()) == "abandoned"
        });
    }
    once
}

/// Calls `fault` during the first question, and asserts that the sweep completes all `count` operations.
fn completes_all(once: &Executor, count: usize, fault: impl FnOnce()) {
    let mut fault = Some(fault);
    let reports = follow(once.sweep("mail"), |_| {
        fault.take().into_iter().for_each(|fault| fault());
        "return"
    });
    assert_eq!(reports.len(), count);
    assert!(reports.values().all(|report| report["outcome"] == "completed"));
    for key in reports.keys().take(10) {
        once.run(key).expect("replayed 7");
    }
}

/// The new process orders its keys differently, and the rest of the scan must still find them all.
fn a_sweep_reads_pages_and_outlasts_a_restart(scene: &mut Scene) {
    const COUNT: usize = 1200;
    let mut node = scene.use_own_server();
    let mut client = node.client();
    for key in 0..COUNT {
        let begin = format!(
            "IDEM {}{key} BEGIN - dead 600000 HOLD 1 KEEP NAME mail",
            scene.prefix
        );
        client
            .call(&Vec::from_iter(begin.split(' ').map(str::as_bytes)))
            .unwrap();
    }
    scene.wait_until_abandoned(&(COUNT - 1).to_string());
    completes_all(&scene.open(json!({})), COUNT, || {
        assert_eq!(scene.proxy.take(), "IDEMSCAN INSPECT");
        node.kill_and_start();
    });
}

fn a_sweep_follows_a_failover(scene: &mut Scene) {
    let cluster = scene.use_cluster(&options().busy());
    let once = fail_calls(scene, 3);
    completes_all(&once, 3, || cluster[cluster.wait_until_whole()].kill());
}

fn a_sweep_follows_the_switch_of_a_pair(scene: &mut Scene) {
    let mut pair = Pair::start(options());
    scene.use_pair(&pair);
    let once = fail_calls(scene, 3);
    completes_all(&once, 3, || pair.switch());
}

fn a_sweep_visits_every_shard(scene: &mut Scene) {
    let shards = scene.use_shards(&[1, 1]);
    let once = fail_calls(scene, 12);
    assert!((0..2).all(|index| shards[index].primary().number("idem_pending_records") > 0));
    scene.proxy.once("IDEMSCAN", Fault::LoseReply);
    completes_all(&once, 12, || ());
}

fn a_sweep_only_completes(scene: &mut Scene) {
    for key in ["return", "run_again", "unknown", "refuse"] {
        scene.abandon_with(key, "dead", &["NAME", "mail", "NOTE", "order 17"]);
    }
    let once = scene.open(json!({"abort_on_error": true}));
    let answers = ["return", "run_again", "unknown", "refuse"];
    let reports = follow(once.sweep("mail"), |key| {
        answers.into_iter().find(|answer| *answer == key).unwrap()
    });
    assert_eq!(
        outcomes(&reports),
        "refuse:failed return:completed run_again:run_again unknown:unknown"
    );
    assert!(reports.values().all(|report| report["note"] == "order 17"));
    assert_eq!(reports["return"]["value"], 7);
    assert!(reports["refuse"]["message"].to_string().contains("refused"));
    once.idle().expect("idle");
    let counts = ["BEGIN", "COMPLETE", "ABORT"].map(|name| scene.proxy.commands(name).len());
    assert_eq!(counts, [0, 1, 0]);
    once.run("return").expect("replayed 7");
    for key in &answers[1..] {
        assert_eq!(once.run(key).expect("abandoned")["owner"], "dead");
    }
}

/// The prefix is text, and no pattern.
fn a_sweep_leaves_other_operations(scene: &mut Scene) {
    for (key, label) in [
        (r"[x]*?\own", NAMED),
        (r"[x]*?\other", &["NAME", "mails"]),
        (r"[x]*?\unnamed", &[]),
        (r"x-y\foreign", NAMED),
    ] {
        scene.abandon_with(key, "dead", label);
    }
    let once = scene.open(json!({"prefix": format!(r"{}[x]*?\", scene.prefix)}));
    let _running = once.operating_with("running", json!({"name": "mail"}));
    assert_eq!(
        outcomes(&follow(once.sweep("mail"), |_| "unknown")),
        "own:unknown"
    );
    assert_eq!(
        outcomes(&follow(once.sweep(""), |_| "unknown")),
        "unnamed:unknown"
    );
}

/// A forgotten operation may never have begun, and repeatable work may have further effects to finish.
fn forgotten_and_repeatable_work_is_not_asked_about(scene: &mut Scene) {
    let owner = records::owner("repeatable-");
    scene.abandon_with("forgotten", "dead", &["NAME", "mail", "AGE", "600000"]);
    scene.abandon_with("young", &owner, NAMED);
    scene.abandon_with("old", &owner, &["NAME", "mail", "AGE", "400000"]);
    let once = scene.open(json!({"repeatable": true, "repeat_for_ms": 300_000}));
    assert_eq!(
        outcomes(&follow(once.sweep("mail"), |_| "return")),
        "forgotten:run_again old:completed young:run_again"
    );
}

fn an_answer_is_stored_only_for_its_attempt(scene: &mut Scene) {
    let keys = ["a", "b"];
    keys.iter().for_each(|key| scene.abandon_with(key, "dead", NAMED));
    let (once, mut questions) = (scene.open(json!({})), 0);
    let reports = follow(once.sweep("mail"), |_| {
        questions += 1;
        for key in keys {
            scene.resolve(key, None);
            scene.abandon_with(key, "newer", NAMED);
        }
        "return"
    });
    assert_eq!((questions, outcomes(&reports).as_str()), (1, ""));
    assert_eq!(keys.map(|key| scene.state(key)), ["pending"; 2]);
}

fn a_sweep_does_not_overrule_an_unconfirmed_result(scene: &mut Scene) {
    let once = scene.open(json!({"hold_ms": 3000, "confirm_for_ms": 200}));
    scene.proxy.always("COMPLETE", Fault::LoseCommand);
    let mut call = once.operating_with("k", json!({"name": "mail"}));
    call.returns(8).expect("error unconfirmed 8");
    scene.wait_until_abandoned("k");
    let reports = follow(once.sweep("mail"), |_| panic!("the sweep has asked its resolver"));
    assert_eq!(outcomes(&reports), "");
    scene.proxy.heal();
    once.idle().expect("idle");
    once.run("k").expect("replayed 8");
}

/// A plain result would leak from an encrypted record, and an adapter cannot replay a worker's value.
fn a_sweep_stores_no_result_in_the_wrong_form(scene: &mut Scene) {
    let encrypting = encryption::try_open(scene, json!({}), json!({"hold_ms": 3000})).unwrap();
    let mut call = encrypting.operating_with("secret", json!({"name": "mail", "fingerprint": "x"}));
    call.tell("fail").expect("error work");
    scene.abandon_with("request", &records::owner("http-"), NAMED);
    scene.abandon_with("foreign", &records::owner("enc-01234567-"), NAMED);
    scene.wait_until_abandoned("secret");
    assert_eq!(
        outcomes(&follow(scene.open(json!({})).sweep("mail"), |_| "return")),
        "foreign:failed request:failed secret:failed"
    );
    scene.abandon_with("plain", "dead", NAMED);
    assert_eq!(
        outcomes(&follow(encrypting.sweep("mail"), |_| "return")),
        "foreign:failed plain:failed request:failed secret:completed"
    );
    let stored = scene.proxy.commands("COMPLETE").remove(0).0.remove(5);
    assert!(stored.starts_with(b"\xffIDE"));
    encrypting
        .run_with("secret", json!({"fingerprint": "x"}))
        .expect("replayed 7");
    let migrating = encryption::try_open(scene, json!({}), json!({"allow_plaintext": true})).unwrap();
    assert_eq!(
        outcomes(&follow(migrating.sweep("mail"), |_| "return")),
        "foreign:failed plain:completed request:failed"
    );
}

fn the_documented_user_sweeps_only_its_own_keys(scene: &mut Scene) {
    let site = Site::create();
    let node = Node::primary(site.options());
    for key in ["payments:1", "payroll:1"] {
        let begin = format!("IDEM {key} BEGIN - dead 600000 HOLD 1 KEEP NAME mail");
        wait_until("the hold has ended", || node.ask(&begin).contains("abandoned"));
    }
    let (url, files) = (
        format!("rediss://payments:CHANGE-payments@{}", node.address),
        &site.identity,
    );
    scene.store = json!({"kind": "server", "urls": [url], "tls": {"ca": files.ca, "cert": files.cert, "key": files.key}});
    let sweep = scene.open(json!({"prefix": "pay"})).sweep("mail");
    assert_eq!(outcomes(&follow(sweep, |_| "return")), "ments:1:completed");
}

/// A team that gives mails up can then alert on them.
fn a_resolvers_answer_is_counted(scene: &mut Scene) {
    for key in ["called", "again", "swept"] {
        scene.abandon_with(key, "dead", NAMED);
    }
    let once = scene.open(json!({})).resolving();
    let mut called = once.run("called");
    called.returns(7).expect("resolving");
    called.expect("replayed 7");
    let mut again = once.run("again");
    again.tell("run_again").returns(7);
    for event in ["resolving", "began", "executed 7"] {
        again.expect(event);
    }
    follow(once.sweep("mail"), |_| "return");
    once.run("swept").expect("replayed 7");
    let counts = ["resolved", "run_again", "replayed", "executed"].map(|outcome| once.count(outcome));
    assert_eq!(counts, [2, 1, 1, 1]);
}
