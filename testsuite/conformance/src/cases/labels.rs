//! The name and the note of an unfinished operation.

use serde_json::json;

use crate::agent::assert_invalid;
use crate::case::list;
use crate::proxy::Fault;
use crate::scene::{Scene, vector_list};

list!(labels, Scene:
    a_pending_record_has_the_name_and_the_note,
    the_resolver_gets_the_label_of_the_abandoned_attempt,
    a_long_label_sends_nothing,
    an_older_server_is_refused,
);

fn a_pending_record_has_the_name_and_the_note(scene: &mut Scene) {
    let once = scene.open(json!({}));
    let mut call = once.operating_with("k", json!({"name": "charge", "note": "order 17, é"}));
    assert_eq!(
        [scene.field("k", "name"), scene.field("k", "note")],
        ["charge", "order 17, é"]
    );
    call.returns(7).expect("executed 7");
    once.executes("plain");
    // An older server refuses even an empty name, and so every call.
    let plain = scene.proxy.commands("BEGIN").pop().unwrap();
    assert_eq!(
        [plain.after("NAME"), plain.after("NOTE")],
        [Some(String::new()), None]
    );
    assert_eq!(scene.proxy.take(), "BEGIN COMPLETE BEGIN COMPLETE");
}

fn the_resolver_gets_the_label_of_the_abandoned_attempt(scene: &mut Scene) {
    let once = scene.open(json!({})).resolving();
    for (key, vector) in vector_list("/labels/notes").iter().enumerate() {
        let key = key.to_string();
        scene.abandon_with(
            &key,
            "dead",
            &["NAME", "old", "NOTE", vector["stored"].as_str().unwrap()],
        );
        let mut call = once.run_with(&key, json!({"name": "new", "note": "new"}));
        let asked = call.tell("unknown").expect("resolving");
        assert_eq!(
            [&asked["name"], &asked["note"], &asked["trace_id"]],
            [&json!("old"), &vector["note"], &vector["trace_id"]]
        );
        call.expect("abandoned");
    }
}

/// A note that was cut could name another order.
fn a_long_label_sends_nothing(scene: &mut Scene) {
    let once = scene.open(json!({}));
    for label in [
        json!({"name": "é".repeat(129)}),
        json!({"name": "n", "note": "é".repeat(128)}),
    ] {
        assert_invalid(&once.run_with("k", label).next_event(), "256");
    }
    assert_eq!(scene.proxy.connections(), 0);
    once.operating_with("k", json!({"name": "é".repeat(100), "note": "t".repeat(56)}));
}

fn an_older_server_is_refused(scene: &mut Scene) {
    let once = scene.open(json!({}));
    for reply in vector_list("/labels/older_server") {
        for command in ["BEGIN", "IDEMSCAN"] {
            scene.proxy.once(command, Fault::refuse(reply.as_str().unwrap()));
            let mut call = if command == "BEGIN" {
                once.run("k")
            } else {
                once.sweep("n")
            };
            let error = call.expect("error store");
            assert!(error["message"].to_string().contains("upgrade"), "{error}");
            assert_eq!(scene.proxy.take(), command);
        }
    }
}
