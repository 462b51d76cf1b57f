//! The store's addresses lead to other servers.

use idem_harness::alias::Alias;
use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options, reserve_port};
use idem_harness::shards::{Shard, Shards};
use idem_harness::site::Site;
use idem_harness::wait::{TIMEOUT, wait_until};
use rustix::process::Signal;

use crate::backend::{Scripted, response};
use crate::support::{Gateway, store};
use idem_harness::http::Message;

#[test]
fn a_foreign_deployment_at_the_stores_address_runs_nothing_twice() {
    let (backend, mut store) = (Scripted::start(), store());
    let (old, request) = (store.ask("DEPLOYMENT"), Message::post("/", "k", ""));
    let pinning = Gateway::start(&store, backend.address, "--retry-for-ms 0");
    wait_until("the gateway is ready", || pinning.page("/readyz").status() == 200);
    backend.exchange(&pinning, &request, &response(201, "", "paid"));
    store.kill();
    store.wipe();
    store.start();
    let new = store.ask("DEPLOYMENT");
    let configured = Gateway::start(
        &store,
        backend.address,
        &format!("--retry-for-ms 0 --deployment {old}"),
    );
    for gateway in [&pinning, &configured] {
        for _ in ["before a reload", "after it"] {
            gateway.call(&request).assert_problem(503, "did not run");
            gateway.reload();
        }
        assert!(
            gateway
                .log()
                .contains(&format!("belongs to the deployment {new}, not to {old}"))
        );
    }
    assert_eq!(
        (configured.page("/readyz").status(), store.ask("DBSIZE")),
        (503, ":0".into())
    );
    backend.assert_idle();
    let moved = Gateway::start(&store, backend.address, &format!("--deployment {new}"));
    assert_eq!(
        backend
            .exchange(&moved, &request, &response(201, "", ""))
            .1
            .status(),
        201
    );
}

/// The first gateway has sent no BEGIN to the old deployment. The second has lost the reply to one.
#[test]
#[ignore = "slow"]
fn after_a_restore_requests_fail_at_once_and_sigterm_does_not_wait() {
    let (backend, site, request) = (Scripted::start(), Site::create(), Message::post("/", "k", ""));
    let mut cluster = Cluster::three(&site.options());
    let [ca, cert, key] =
        [&site.identity.ca, &site.identity.cert, &site.identity.key].map(|path| path.display());
    let [a, b, c] = cluster
        .addresses()
        .map(|node| format!("--store rediss://gateway:CHANGE-gateway@{node}"));
    let gateways = [(); 2].map(|()| {
        let gateway = Gateway::with_flags(&format!(
            "--upstream http://{} --key-prefix shop: --cluster-name idem {a} {b} {c} --store-ca-cert-file {ca} --store-cert-file {cert} --store-key-file {key}",
            backend.address
        ));
        wait_until("the gateway is ready", || gateway.page("/readyz").status() == 200);
        gateway
    });
    let (old, mut lost) = (cluster.wait_until_whole(), gateways[1].connect());
    cluster[cluster.others(old)[0]].pause();
    lost.write(request.encode()).unwrap();
    wait_until("the primary has executed BEGIN", || {
        cluster[old].number("idem_acquired") == 1
    });
    cluster.kill_together(0..3);
    cluster[cluster.others(old)[0]].resume();
    cluster.nodes.iter().for_each(Node::wipe);
    (0..3).for_each(|index| cluster[index].start());
    cluster.wait_until_whole();
    for gateway in &gateways {
        gateway.call(&request).assert_problem(503, "did not run");
        let log = gateway.log();
        let line = log.lines().rfind(|line| line.contains("BEGIN")).unwrap();
        assert!(line.contains("belongs to the deployment") && !line.contains("in time"));
        gateway.process.signal(Signal::TERM);
        assert_eq!(gateway.process.wait_exit(TIMEOUT).unwrap().code(), Some(0));
    }
    lost.read().unwrap().assert_problem(503, "did not run");
}

#[test]
fn the_gateway_recovers_after_two_shards_have_swapped_their_addresses() {
    let mut names = Vec::new();
    let shards = Shards::of([(); 2].map(|()| {
        let mut node = Node::new("shard", options().option("shard", "yes"));
        let name = Alias::of(node.address);
        node.options = node
            .options
            .clone()
            .option("announce", format!("{}@{}", name.address, node.peer_port));
        names.push(name);
        Shard::Single(Box::new(node))
    }));
    shards.create(&[0, 1]);
    let point_to = |targets: [usize; 2]| {
        for (name, target) in names.iter().zip(targets) {
            name.point_to(shards[target].nodes()[0].address);
        }
    };
    // No backend listens, so a request that the store admits gets 502 and frees its key.
    let (_port, backend) = reserve_port();
    point_to([1, 0]);
    let gateway = Gateway::with_flags(&format!(
        "--upstream http://{backend} --store redis://{} --store-shards --retry-for-ms 0",
        names[0].address
    ));
    let all_get = |status| {
        (0..16).all(|key| gateway.call(&Message::post("/", &key.to_string(), "")).status() == status)
    };
    assert!(all_get(503));
    point_to([0, 1]);
    wait_until("both shards admit requests", || all_get(502));
}
