//! Failover under three unmodified Redis Sentinels, after SIGKILL of the primary.

mod deployment;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use idem_protocol::resp::value::Value;
use idem_testsuite::clients::{Library, ServerKind, Settings};
use idem_testsuite::process::Client;
use idem_testsuite::require::{is_installed, skip};
use idem_testsuite::wait::assert_fast;

use crate::replication::fixture::{assert_same_directories, is_long};
use crate::sentinel_writers::{NAMES, Writers};
use deployment::{Deployment, Instance, eventually};

#[test]
fn clients_continue_and_replicated_writes_survive() {
    if let Some(reason) = missing(&Library::ALL) {
        return skip("clients_continue_and_replicated_writes_survive", &reason);
    }
    let mut deployment = Deployment::start(ServerKind::Idemd, "127.0.0.1");
    let mut writers = start_writers(&deployment, Settings::Default);
    writers.set("before");
    let count = Arc::new(AtomicUsize::new(0));
    let workers = [0, 1, 2, 3].map(|worker| {
        let (client, count) = (deployment.nodes[0].client(), Arc::clone(&count));
        std::thread::spawn(move || complete_until_killed(client, worker, &count))
    });
    eventually("the load runs", || count.load(Ordering::Relaxed) >= 200);

    deployment.kill_primary();
    writers.set("after");
    let primary = deployment.wait_for_failover();

    let mut client = deployment.nodes[primary].client();
    for key in workers.into_iter().flat_map(|worker| worker.join().unwrap()) {
        let replayed = ["completed", &key].map(|text| Value::Bulk(text.into()));
        assert_eq!(
            client.ask(&format!("IDEM {key} BEGIN request retry 3600000")),
            Value::Array(replayed.into())
        );
    }
    eprintln!("all {count:?} acknowledged completions survived");
    for name in NAMES {
        assert_eq!(
            client.ask(&format!("EXISTS before:{name} after:{name}")),
            Value::Int(2),
            "{name}"
        );
    }
    let took = restart_old_primary(&mut deployment, primary);
    // Sentinel's own timers account for 11 s.
    assert_fast("the return of the old primary", took, Duration::from_secs(15));
    stop_and_compare(deployment, primary);
}

/// If Sentinel knew a node by both its name and its address, it could make the promoted node a replica of itself.
#[test]
fn a_failover_keeps_hostnames() {
    if let Some(reason) = missing(&[]) {
        return skip("a_failover_keeps_hostnames", &reason);
    }
    let mut deployment = Deployment::start(ServerKind::Idemd, "localhost");
    let mut client = deployment.nodes[0].client();
    client.ask("SET key value");
    assert_eq!(client.ask("WAIT 2 0"), Value::Int(2));

    deployment.kill_primary();
    let primary = deployment.wait_for_failover();
    // With these timers, Sentinel corrects a role after 2 s instead of 10 s.
    deployment.configure_sentinels("SENTINEL DEBUG info-period 500 publish-period 500");
    restart_old_primary(&mut deployment, primary);

    let promoted = &deployment.nodes[primary];
    assert_eq!(promoted.client().ask("EXISTS key"), Value::Int(1));
    for field in ["slave0", "slave1"] {
        let line = promoted.info(field).unwrap();
        assert!(line.starts_with("ip=localhost,"), "{line}");
    }
    assert_eq!(deployment.nodes[0].info("master_host").unwrap(), "localhost");
    stop_and_compare(deployment, primary);
}

/// Long tier only. Sentinel and the libraries wait for random times, so the test compares medians of alternating runs.
#[test]
fn clients_continue_about_as_soon_as_with_redis() {
    const ROUNDS: usize = 7;
    if !is_long() {
        return;
    }
    if let Some(reason) = missing(&Library::ALL) {
        return skip("clients_continue_about_as_soon_as_with_redis", &reason);
    }
    let rounds = [(); ROUNDS].map(|()| [ServerKind::Idemd, ServerKind::Redis].map(outages));
    for (library, name) in NAMES.into_iter().enumerate() {
        let [idemd, redis] = [0, 1].map(|server| {
            let mut times = rounds.each_ref().map(|round| round[server][library]);
            times.sort();
            times
        });
        eprintln!("{name}: idemd {idemd:.2?}, Redis {redis:.2?}");
        assert!(
            idemd[ROUNDS / 2] <= redis[ROUNDS / 2] + Duration::from_millis(1500),
            "{name}"
        );
    }
}

fn start_writers(deployment: &Deployment, settings: Settings) -> Writers {
    let ports: Vec<u16> = deployment
        .sentinels
        .iter()
        .map(|sentinel| sentinel.port)
        .collect();
    Writers::start(&ports, settings, deployment.dir.path())
}

/// For each library, the time from the kill to its next acknowledged write.
fn outages(kind: ServerKind) -> Vec<Duration> {
    let mut deployment = Deployment::start(kind, "127.0.0.1");
    // The default back-off of ioredis would round the measured outage up by as much as 1.6 s.
    let mut writers = start_writers(&deployment, Settings::Recommended);
    writers.set("before");
    let killed = deployment.kill_primary();
    writers
        .set("after")
        .into_iter()
        .map(|time| time - killed)
        .collect()
}

/// Returns the keys whose completion was acknowledged. Each result equals its key.
fn complete_until_killed(mut client: Client, worker: u32, count: &AtomicUsize) -> Vec<String> {
    assert!(matches!(
        client.ask("CLIENT DURABILITY REPLICAS 2"),
        Value::Simple(_)
    ));
    let mut completed = Vec::new();
    loop {
        let name = format!("operation:{worker}:{}", completed.len());
        let key = name.as_bytes();
        let reply = client
            .call(&[b"IDEM", key, b"BEGIN", b"request", b"owner", b"3600000"])
            .and_then(|_| client.call(&[b"IDEM", key, b"COMPLETE", b"request", b"owner", key]));
        let Ok(reply) = reply else { return completed };
        assert_eq!(reply, Value::Int(1));
        completed.push(name);
        count.fetch_add(1, Ordering::Relaxed);
    }
}

/// Restarts node 0 with its old arguments and waits until all nodes converge. Returns the time until node 0 followed.
fn restart_old_primary(deployment: &mut Deployment, primary: usize) -> Duration {
    let begun = Instant::now();
    deployment.nodes[0].start();
    let (old, primary) = (&deployment.nodes[0], &deployment.nodes[primary]);
    eventually("the old primary follows", || old.follows(primary));
    let took = begun.elapsed();
    eprintln!("the old primary followed after {took:.1?}");
    // The restart began an epoch that the new primary lacks.
    assert_eq!(
        std::fs::read_dir(old.dir.join("diverged"))
            .expect("the old data is kept")
            .count(),
        1
    );
    let mut client = primary.client();
    client.ask("SET converged 1");
    assert_eq!(client.ask("WAIT 2 0"), Value::Int(2));
    deployment.wait_for_sentinels(primary);
    took
}

fn stop_and_compare(mut deployment: Deployment, primary: usize) {
    let lsn = deployment.nodes[primary].client().info("wal_lsn");
    deployment.nodes.iter_mut().for_each(Instance::kill);
    for pair in deployment.nodes.windows(2) {
        assert_same_directories(&pair[0].dir, &pair[1].dir, lsn);
    }
}

/// The reason why a test with these libraries cannot run, if any.
fn missing(libraries: &[Library]) -> Option<String> {
    if !is_installed("redis-server") {
        return Some("redis-server is not installed; apt-get install redis-server".to_owned());
    }
    libraries.iter().find_map(|library| library.missing())
}
