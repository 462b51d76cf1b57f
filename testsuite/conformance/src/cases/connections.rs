//! Clusters, shards, TLS, users and the deployment id.

use std::time::{Duration, Instant};

use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options};
use idem_harness::process::Timeouts;
use idem_harness::shards::{Shard, key_in};
use idem_harness::site::Site;
use idem_harness::wait::{assert_within, wait_until};
use serde_json::json;

use crate::agent::summary;
use crate::case::list;
use crate::proxy::Fault;
use crate::scene::{Scene, vector_list};

list!(connections, Scene:
    a_paused_primary_of_a_cluster_costs_3500_ms,
    a_paused_primary_of_a_shard_costs_3500_ms,
    lost_replies_are_confirmed_on_the_next_primary,
    a_forgotten_connection_fails_no_call,
    complete_follows_a_slot_move,
    complete_outlasts_a_failed_login_over_tls,
    a_foreign_deployment_gets_no_command,
    a_configured_deployment_is_the_only_one,
    no_error_contains_a_password,
);

fn pause_primaries(scene: &Scene, cluster: &Cluster) {
    cluster.set_timeouts(Timeouts::REAL);
    let (once, mut keys) = (scene.open(json!({})), (0..).map(|number: u32| number.to_string()));
    assert_within("a call to a paused primary", Duration::from_millis(3500), || {
        let primary = cluster.wait_until_whole();
        once.executes(&keys.next().unwrap());
        cluster[primary].pause();
        let paused = Instant::now();
        once.executes(&keys.next().unwrap());
        let elapsed = paused.elapsed();
        cluster[primary].resume();
        elapsed
    });
}

fn a_paused_primary_of_a_cluster_costs_3500_ms(scene: &mut Scene) {
    let cluster = scene.use_cluster(&options());
    pause_primaries(scene, &cluster);
}

fn a_paused_primary_of_a_shard_costs_3500_ms(scene: &mut Scene) {
    let shards = scene.use_shards(&[3]);
    if let Shard::Three(cluster) = &shards.all[0] {
        pause_primaries(scene, cluster);
    }
}

fn lost_replies_are_confirmed_on_the_next_primary(scene: &mut Scene) {
    let cluster = scene.use_cluster(&options().busy());
    let once = scene.open(json!({}));
    let mut completing = once.began("a");
    scene.proxy.always("COMPLETE", Fault::LoseCommand);
    scene.proxy.always("BEGIN", Fault::LoseReply);
    completing.returns(7);
    let mut beginning = once.run("b");
    scene.proxy.wait_for("COMPLETE", 1);
    scene.proxy.wait_for("BEGIN", 3);
    cluster[cluster.wait_until_whole()].kill();
    scene.proxy.heal();
    completing.expect("executed 7");
    beginning.expect("began");
    beginning.returns(8).expect("executed 8");
    once.run("a").expect("replayed 7");
}

/// A relay forgets an idle connection, for example while Lambda has frozen the process.
fn a_forgotten_connection_fails_no_call(scene: &mut Scene) {
    let once = scene.open(json!({"retry_for_ms": 0}));
    once.executes("before");
    scene.proxy.forget_connections();
    // A library trusts an idle connection for five seconds.
    std::thread::sleep(Duration::from_millis(5500));
    once.executes("after");
}

fn complete_follows_a_slot_move(scene: &mut Scene) {
    let shards = scene.use_shards(&[1, 1]);
    let once = scene.open(json!({}));
    let slots = shards[0].record().owned.to_string();
    let key = key_in(&scene.prefix, &slots).split_off(scene.prefix.len());
    let mut call = once.began(&key);
    shards.move_slots(0, 1, &slots);
    call.returns(7).expect("executed 7");
    once.run(&key).expect("replayed 7");
    scene.server = shards[1].primary().address;
    assert_eq!(scene.state(&key), "completed");
}

fn complete_outlasts_a_failed_login_over_tls(scene: &mut Scene) {
    let site = Site::create();
    let node = Node::primary(site.options());
    let (url, files) = (
        format!("rediss://payments:CHANGE-payments@{}", node.address),
        &site.identity,
    );
    scene.store = json!({"kind": "server", "urls": [url], "tls": {"ca": files.ca, "cert": files.cert, "key": files.key}});
    let denied = scene.open(json!({})).run("k").expect("error store");
    assert!(!denied.to_string().contains("CHANGE"), "{denied}");
    let once = scene.open(json!({"prefix": "payments:", "confirm_for_ms": 200}));
    let mut call = once.began("k");
    assert_eq!(
        node.ask("ACL SETUSER payments resetpass >other; CLIENT KILL USER payments")
            .get(..2),
        Some("OK")
    );
    call.returns(7).expect("error unconfirmed 7");
    // The first failure can belong to an attempt that has already timed out, so the library may never see it.
    wait_until("the library has retried after a failed login", || {
        node.number("acl_access_denied_auth") >= 3
    });
    assert_eq!(node.ask("ACL SETUSER payments >CHANGE-payments"), "OK");
    once.idle().expect("idle");
    once.run("k").expect("replayed 7");
}

fn a_foreign_deployment_gets_no_command(scene: &mut Scene) {
    let (once, foreign) = (
        scene.open(json!({"retry_for_ms": 0, "confirm_for_ms": 200})),
        Node::primary(options()),
    );
    let mut call = once.began("k");
    scene.proxy.point_to(foreign.address);
    call.returns(7).expect("error unconfirmed 7");
    // An earlier error can still be about the closed connection.
    wait_until("the error names the deployment", || {
        once.run("other").expect("error store")["message"]
            .to_string()
            .contains("deployment")
    });
    assert_eq!(scene.proxy.take(), "BEGIN");
    scene.proxy.point_to(scene.server);
    scene.wait_for("k", "completed");
}

fn a_configured_deployment_is_the_only_one(scene: &mut Scene) {
    let node = scene.use_own_server();
    for (id, first_event) in [
        ("0123456789abcdef".repeat(2), "error store"),
        (node.ask("DEPLOYMENT"), "began"),
    ] {
        scene.store["deployment"] = id.into();
        scene
            .open(json!({"retry_for_ms": 0}))
            .run("k")
            .expect(first_event);
    }
    assert_eq!(scene.proxy.take(), "BEGIN");
}

fn no_error_contains_a_password(scene: &mut Scene) {
    let agent = scene.use_own_agent(scene.library);
    for url in vector_list("/passwords/urls") {
        scene.store["urls"] = json!([url]);
        let error = scene
            .try_open(json!({"retry_for_ms": 0}))
            .map_or_else(|error| error, |once| once.run("k").next_event());
        assert!(summary(&error).starts_with("error"), "{error}");
        let texts = error.to_string() + &agent.process.stderr();
        for secret in vector_list("/passwords/secrets") {
            assert!(
                !texts
                    .to_lowercase()
                    .contains(&secret.as_str().unwrap().to_lowercase()),
                "{url}: {texts}"
            );
        }
    }
}
