//! Unmodified client libraries use the nodes as their Sentinels, and continue after each kind of failover.

use std::time::Instant;

use idem_testsuite::clients::Settings;
use idem_testsuite::cluster::Cluster;
use idem_testsuite::nodes::options;
use idem_testsuite::pair::Pair;

use crate::cluster::sentinel_writers::{NAMES, Writers};

#[test]
#[ignore = "needs testsuite/clients/install"]
fn libraries_continue_with_default_settings() {
    check(Settings::Default);
}

#[test]
#[ignore = "needs testsuite/clients/install"]
fn libraries_continue_with_recommended_settings() {
    check(Settings::Recommended);
}

#[test]
#[ignore = "needs testsuite/clients/install"]
fn no_library_follows_another_cluster_at_the_address_of_its_primary() {
    let cluster = Cluster::three(&options());
    let old = cluster.primary();
    let mut ports = cluster.addresses().map(|address| address.port());
    ports.rotate_left(old);
    let mut writers = Writers::start(&ports, Settings::Default, cluster[0].dir.path());
    writers.set("start");
    cluster[old].kill();
    let mut nodes = Cluster::nodes(&options().option("cluster-name", "other"));
    (nodes[0].address, nodes[0].options) = (cluster[old].address, nodes[0].options.clone().port(ports[0]));
    let other = Cluster::of(nodes).start();
    other.switch_to(0);
    let new = cluster.allow_failover(old);
    writers.set("moved");
    // The first writers may have found the new primary before the other cluster began.
    drop(writers);
    Writers::start(&ports, Settings::Default, cluster[0].dir.path()).set("restarted");
    assert_eq!(
        [&other[0], &cluster[new]].map(|primary| primary.ask("DBSIZE")),
        [":0", ":12"]
    );
}

#[test]
#[ignore = "needs testsuite/clients/install"]
fn libraries_continue_through_a_switch_and_a_promotion_of_a_pair() {
    let mut pair = Pair::start(options().busy());
    let ports = pair.addresses().map(|address| address.port());
    let mut writers = Writers::start(&ports, Settings::Default, pair.primary.dir.path());
    writers.set("start");
    pair.switch();
    writers.set("switch");
    pair.primary.kill();
    write_during(&mut writers, "kill", || {
        pair.promote();
        pair.start_replica_empty();
    });
    // The libraries are still connected to the old primary, which answers NOREPLICAS.
    pair.promote();
    write_during(&mut writers, "replaced", || pair.start_replica_empty());
    assert_eq!(pair.primary.ask("DBSIZE"), format!(":{}", 4 * NAMES.len()));
}

fn check(settings: Settings) {
    let cluster = Cluster::three(&options().busy());
    // The worst case for the first fault: each library asks the failed node first.
    let old = cluster.primary();
    let mut ports = cluster.addresses().map(|address| address.port());
    ports.rotate_left(old);
    let mut writers = Writers::start(&ports, settings, cluster[0].dir.path());
    writers.set("start");

    cluster[old].pause();
    write_during(&mut writers, "stop", || {
        cluster.successor_of(old);
        // Without timeouts, a library waits until the old primary responds again.
        if settings == Settings::Default {
            cluster[old].resume();
        }
    });
    cluster[old].resume();
    cluster.wait_until_whole();

    let old = cluster.move_primary();
    write_during(&mut writers, "switchover", || ());

    cluster[old].kill();
    write_during(&mut writers, "kill", || {
        cluster.successor_of(old);
    });

    let primary = &cluster[cluster.primary()];
    for name in NAMES {
        let exists = format!("EXISTS start:{name} stop:{name} switchover:{name} kill:{name}");
        assert_eq!(primary.ask(&exists), ":4", "{name}");
    }
}

/// Each library begins a write while the cluster recovers. Returns when all writes are acknowledged.
fn write_during(writers: &mut Writers, fault: &str, recover: impl FnOnce()) {
    let begun = Instant::now();
    let times = std::thread::scope(|scope| {
        let writes = scope.spawn(|| writers.set(fault));
        recover();
        writes.join().expect("all libraries write")
    });
    for (name, time) in NAMES.into_iter().zip(times) {
        eprintln!("{fault}: {name} continued after {:.2?}", time - begun);
    }
}
