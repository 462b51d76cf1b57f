//! The packaged configurations of the server limit failed requests, which do not expire.

use idem_harness::http::Message;
use idem_harness::nodes::{Node, options, text};
use idem_http::STORAGE_PREFIX;

use crate::backend::{Scripted, response};
use crate::support::Gateway;

const PACKAGING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging");
const PENDING_MAX: usize = 100_000;

fn read(path: &str) -> String {
    std::fs::read_to_string(format!("{PACKAGING}/{path}")).unwrap()
}

#[track_caller]
fn assert_limits(path: &str, prefix: &str) {
    let entry = format!("{prefix}={PENDING_MAX}");
    let file = read(path);
    let mut settings = file.lines().filter(|line| !line.trim_start().starts_with('#'));
    assert!(
        settings.any(|line| line.contains("key-prefixes") && line.contains(&entry)),
        "{path} lacks {entry}"
    );
}

#[test]
fn each_configuration_limits_the_default_prefix() {
    for path in [
        "examples/single.toml",
        "examples/cluster.toml",
        "examples/container.toml",
        "compose.yaml",
        "helm/values.yaml",
    ] {
        assert_limits(path, STORAGE_PREFIX);
    }
}

#[test]
fn the_debian_package_limits_the_prefix_of_its_own_gateway() {
    let gateway = read("examples/gateway.toml");
    let prefix = gateway
        .lines()
        .find_map(|line| line.strip_prefix("key-prefix = "));
    let keys = format!("{}{{", prefix.unwrap().trim_matches('"'));
    assert_limits("examples/single.toml", &keys);
    assert_limits("examples/cluster.toml", &keys);
}

/// Sends the BEGINs of requests that never get a response, with the longest owner. Returns how many the server has granted.
fn fail_requests(store: &Node, count: usize) -> usize {
    let (mut client, owner) = (store.client(), "o".repeat(118));
    let mut granted = 0;
    for batch in Vec::from_iter(0..count).chunks(1000) {
        let begin = |number: &usize| {
            let hash = format!("{number:064x}");
            format!("IDEM {STORAGE_PREFIX}{{{hash}}} BEGIN {hash} {owner} 86400000 HOLD 1 KEEP\r\n")
        };
        let commands = String::from_iter(batch.iter().map(begin));
        client.send_raw(commands.as_bytes()).unwrap();
        let replies = batch.iter().map(|_| text(&client.receive().unwrap()));
        granted += replies.filter(|reply| reply.contains("acquired")).count();
    }
    granted
}

/// Without the limit, the failed requests would take more than `maxmemory`, and the worker would get OOM.
#[test]
#[ignore = "slow"]
fn failed_requests_at_the_limit_do_not_stop_a_worker() {
    let store = Node::primary(
        options()
            .option("config", format!("{PACKAGING}/examples/single.toml"))
            .option("metrics-port", "0")
            .option("maxmemory", "48mb"),
    );
    let backend = Scripted::start();
    let gateway = Gateway::start(&store, backend.address, "--retry-for-ms 0");
    let [paid, failed, new] = ["paid", "failed", "new"].map(|key| Message::post("/", key, ""));
    backend.exchange(&gateway, &paid, &response(201, "", "paid"));
    backend.exchange(&gateway, &failed, &response(500, "", ""));
    assert_eq!(fail_requests(&store, 2 * PENDING_MAX), PENDING_MAX - 1);

    assert_eq!(
        store.ask("IDEM shop:charge:1 BEGIN f o 600000 HOLD 60000 KEEP"),
        "[acquired]"
    );
    assert_eq!(store.ask("IDEM shop:charge:1 COMPLETE f o receipt"), ":1");

    let refused = gateway.call(&new);
    refused.assert_problem(503, "did not run");
    assert!(refused.header("retry-after").is_some(), "{refused:?}");
    assert!(gateway.log().contains("has reached its limit"));
    assert!(gateway.call(&paid).is_replay());
    gateway.call(&failed).assert_problem(409, "in-progress");
    backend.assert_idle();

    let (key, owner) = (format!("{:064x}", 0), "o".repeat(118));
    assert_eq!(
        store.ask(&format!("IDEM {STORAGE_PREFIX}{{{key}}} ABORT {key} {owner}")),
        ":1"
    );
    let (_, admitted) = backend.exchange(&gateway, &new, &response(201, "", ""));
    assert_eq!(admitted.status(), 201);
}
