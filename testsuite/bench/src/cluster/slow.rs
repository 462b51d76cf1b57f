//! The cost of one slow or flapping node, for one client that writes without a pause. The nodes have their default timeouts.

use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use idem_harness::cluster::{Cluster, Downtime, Writers};
use idem_harness::nodes::Node;
use idem_harness::process::Client;
use idem_harness::process::strace::Strace;
use idem_harness::testdir::TestDir;
use idem_harness::wait::wait_until;

use crate::server::{Testbed, idemd_options};

const DELAY: Duration = Duration::from_millis(200);

/// One measurement, and its upper limit.
#[derive(Clone, Debug)]
pub(crate) struct SlowCost {
    /// The fault and the unit.
    pub label: String,
    /// The measured value.
    pub value: f64,
    /// The target.
    pub limit: f64,
}

/// Runs each fault once, on a new cluster. This takes three minutes.
pub(crate) fn measure(testbed: &Testbed) -> Vec<SlowCost> {
    let mut costs = Vec::new();
    let mut note = |label: &str, value: f64, limit: f64| {
        eprintln!("{label}: {value:.2}");
        costs.push(SlowCost {
            label: label.to_owned(),
            value,
            limit,
        });
    };
    let start = || Cluster::of(nodes(testbed)).start();
    if Strace::available() {
        let ratio = p99_ratio(&start(), |cluster, replica| cluster.delay_syncs(replica, DELAY));
        note(
            "0.2 s on a replica's syncs: p99 after 3 s ÷ normal p99",
            ratio,
            2.0,
        );
        note(
            "0.2 s on the primary's syncs: seconds until the switchover",
            switchover_seconds(&start()),
            5.0,
        );
    } else {
        eprintln!("skipping the slow syncs: strace is not available");
    }
    let (cluster, network) = Cluster::behind_proxies(nodes(testbed));
    let ratio = p99_ratio(&cluster.start(), |_, replica| network.delay(replica, DELAY / 2));
    note(
        "0.2 s on a replica's round trip: p99 after 3 s ÷ normal p99",
        ratio,
        2.0,
    );
    for (downtime, signal) in [(Downtime::Paused, "SIGSTOP"), (Downtime::Killed, "kill -9")] {
        let label = format!("{signal} of a replica for 1.2 s of every 2 s: % of a minute in delayed writes");
        note(&label, delayed_percent(start(), downtime), 5.0);
    }
    costs
}

fn nodes(testbed: &Testbed) -> [Node; 3] {
    Cluster::nodes(&idemd_options(testbed).option("wal-segment-bytes", "8mb")).map(|mut node| {
        node.dir = TestDir::under(&testbed.root, "slow", 1);
        node.data = node.dir.data();
        node
    })
}

/// Writes for this long, and returns the sorted latencies in seconds. A refused write lasts until its retry succeeds.
fn latencies(client: &mut Client, seconds: u64) -> Vec<f64> {
    let (began, mut times) = (Instant::now(), Vec::new());
    while began.elapsed().as_secs() < seconds {
        let (command, sent) = (format!("SET key {}", times.len()), Instant::now());
        wait_until("a write succeeds", || client.ask(&command).as_error().is_none());
        times.push(sent.elapsed().as_secs_f64());
    }
    times.sort_by(f64::total_cmp);
    times
}

fn p99_seconds(client: &mut Client) -> f64 {
    let times = latencies(client, 4);
    let p99 = times[times.len() * 99 / 100];
    eprintln!("{} writes, p99 {:.2} ms", times.len(), p99 * 1e3);
    p99
}

/// Returns a client of the primary, its normal p99, and a replica.
fn prepare(cluster: &Cluster) -> (Client, f64, usize) {
    // The nodes fill their spare segments first.
    sleep(Duration::from_secs(1));
    let primary = cluster.primary();
    let mut client = cluster[primary].client();
    let normal = p99_seconds(&mut client);
    (client, normal, cluster.others(primary)[0])
}

fn p99_ratio<T>(cluster: &Cluster, fault: impl FnOnce(&Cluster, usize) -> T) -> f64 {
    let (mut client, normal, replica) = prepare(cluster);
    let _fault = fault(cluster, replica);
    latencies(&mut client, 3);
    p99_seconds(&mut client) / normal
}

fn switchover_seconds(cluster: &Cluster) -> f64 {
    let (_writers, old, began) = (Writers::start(cluster), cluster.primary(), Instant::now());
    let _fault = cluster.delay_syncs(old, DELAY);
    cluster.successor_of(old);
    began.elapsed().as_secs_f64()
}

/// The share of a minute that writes have waited beyond twice the normal p99.
fn delayed_percent(mut cluster: Cluster, downtime: Downtime) -> f64 {
    let (mut client, normal, replica) = prepare(&cluster);
    let times = scope(|threads| {
        let writer = threads.spawn(|| latencies(&mut client, 60));
        cluster.flap(replica, downtime, 30);
        writer.join().expect("the primary keeps its role")
    });
    eprintln!(
        "{} writes, the longest in {:.3} s",
        times.len(),
        times[times.len() - 1]
    );
    times
        .iter()
        .map(|time| (time - 2.0 * normal).max(0.0))
        .sum::<f64>()
        / 60.0
        * 100.0
}
