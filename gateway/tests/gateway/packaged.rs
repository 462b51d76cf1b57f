//! With the packaged configuration of the server, a route whose requests fail stops nothing else.

use idem_harness::http::Message;
use idem_harness::nodes::{Node, options, text};
use idem_http::STORAGE_PREFIX;

use crate::backend::{Scripted, response};
use crate::support::Gateway;

const PACKAGING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging");
const OWNER: &str = "dead";

fn key(number: usize) -> String {
    format!("{STORAGE_PREFIX}{{{number:064x}}}")
}

/// Sends the BEGINs of the gateway's POST requests that never get a response. Returns how many the server has granted.
fn fail_requests(store: &Node, name: &str, count: usize) -> usize {
    let mut client = store.client();
    let mut granted = 0;
    for batch in Vec::from_iter(0..count).chunks(1000) {
        let begin = |number: &usize| {
            let key = key(*number);
            format!("IDEM {key} BEGIN f {OWNER} 86400000 HOLD 1 KEEP SLIDING NAME \"{name}\"\r\n")
        };
        let commands = String::from_iter(batch.iter().map(begin));
        client.send_raw(commands.as_bytes()).unwrap();
        let replies = batch.iter().map(|_| text(&client.receive().unwrap()));
        granted += replies.filter(|reply| reply.contains("acquired")).count();
    }
    granted
}

/// Such an entry would count the failed requests of all routes together, and refuse them all.
#[test]
fn no_configuration_limits_a_prefix() {
    for path in [
        "examples/single.toml",
        "examples/cluster.toml",
        "examples/container.toml",
        "compose.yaml",
        "helm/values.yaml",
    ] {
        let file = std::fs::read_to_string(format!("{PACKAGING}/{path}")).unwrap();
        assert!(!file.contains("key-prefixes"), "{path}");
    }
}

/// Without the limit, the failed requests would take more than `maxmemory`, and the worker would get OOM.
#[test]
fn failed_requests_at_the_limit_stop_neither_a_worker_nor_another_route() {
    const ATTEMPTS: usize = 30_000;
    let store = Node::primary(
        options()
            .option("config", format!("{PACKAGING}/examples/container.toml"))
            .option("maxmemory", "4mb"),
    );
    let backend = Scripted::start();
    let gateway = Gateway::start(&store, backend.address, "");
    let [paid, failed, new] = ["paid", "failed", "new"].map(|key| Message::post("/", key, ""));
    backend.exchange(&gateway, &paid, &response(201, "", "paid"));
    backend.exchange(&gateway, &failed, &response(500, "", ""));
    let name = store.info("idem_sliding_largest_name");
    assert!(name.ends_with(" POST"), "{name}");
    assert!(fail_requests(&store, &name, ATTEMPTS) < ATTEMPTS);

    for (key, options) in [
        ("shop:charge:1", "KEEP"),
        ("another-route", "KEEP SLIDING NAME other"),
    ] {
        let begin = format!("IDEM {key} BEGIN f o 600000 HOLD 60000 {options}");
        assert_eq!(store.ask(&begin), "[acquired]");
        assert_eq!(store.ask(&format!("IDEM {key} COMPLETE f o receipt")), ":1");
    }

    let refused = gateway.call(&new);
    refused.assert_problem(503, "did not run");
    assert!(refused.header("retry-after").is_some(), "{refused:?}");
    assert!(gateway.log().contains("have reached their limit"));
    assert!(gateway.call(&paid).is_replay());
    gateway.call(&failed).assert_problem(409, "in-progress");
    backend.assert_idle();

    assert_eq!(store.ask(&format!("IDEM {} ABORT f {OWNER}", key(0))), ":1");
    let (_, admitted) = backend.exchange(&gateway, &new, &response(201, "", ""));
    assert_eq!(admitted.status(), 201);
}
