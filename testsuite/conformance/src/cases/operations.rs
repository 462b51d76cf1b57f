//! Work that takes an operation: its fencing token and its derived keys.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::case::list;
use crate::proxy::Fault;
use crate::scene::{Scene, vector_list};

list!(operations, Scene:
    a_paused_worker_loses_its_hold_and_has_a_lower_token,
    a_token_keeps_63_bits,
    keys_equal_the_vectors,
);

fn fence(began: &Value) -> u64 {
    began["fence"].as_str().unwrap().parse().unwrap()
}

fn a_paused_worker_loses_its_hold_and_has_a_lower_token(scene: &mut Scene) {
    let successor = scene.open(json!({})).resolving();
    let agent = scene.use_own_agent(scene.library);
    let mut old = scene.open(json!({"hold_ms": 3000})).operate("k");
    let old_fence = fence(&old.expect("began"));
    agent.process.signal(Signal::STOP);
    scene.wait_until_abandoned("k");
    let mut new = successor.operate("k");
    new.tell("run_again").expect("resolving");
    assert!(fence(&new.expect("began")) > old_fence);
    agent.process.signal(Signal::CONT);
    old.expect("error hold_lost");
    new.returns(7).expect("executed 7");
}

/// A token of a slot that has often moved does not fit a floating-point number.
fn a_token_keeps_63_bits(scene: &mut Scene) {
    let token = (1 << 63) - 1;
    let reply = format!("*2\r\n$8\r\nacquired\r\n$19\r\n{token}\r\n");
    scene.proxy.once("BEGIN", Fault::Reply(reply));
    let once = scene.open(json!({}));
    assert_eq!(fence(&once.operate("k").expect("began")), token);
}

fn keys_equal_the_vectors(scene: &mut Scene) {
    for vector in vector_list("/operations") {
        let once = scene.open(json!({"prefix": vector["prefix"], "hold_ms": 50_000}));
        let fields = json!({"operation": true, "fingerprint": vector["fingerprint"], "retention_ms": 70_000});
        let mut call = once.run_with(vector["key"].as_str().unwrap(), fields);
        assert_eq!(call.expect("began")["key"], vector["key"]);
        call.send(json!({"do": "derive", "name": vector["name"]}));
        call.expect(&format!("derived {}", vector["derived"]));
        call.returns(7).expect("executed 7");
        let begin = scene.proxy.commands("BEGIN").pop().unwrap();
        assert_eq!(begin.terms(), "70000 HOLD 50000 KEEP RETRYABLE FENCE");
    }
}
