//! One store across the failovers of a real cluster.
//!
//! The cluster's methods block. The tests therefore use a worker thread, which drives the connections meanwhile.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use idem_client::{
    Begin, BeginOptions, Error, ErrorKind, IdempotentExecutor, Outcome, RedisStore, Resolution, State, Store,
};
use idem_harness::cluster::{Cluster, Traffic};
use idem_harness::nodes::{Node, options, reserve_port};
use idem_harness::pair::Pair;
use idem_harness::process::Timeouts;
use idem_harness::wait::{TIMEOUT, wait_until};
use tokio::task::JoinHandle;

use crate::contract::{check_concurrent, run_cases};
use crate::support::{self, ACQUIRED, patient, start_loading};

fn store_for(nodes: &[SocketAddr]) -> RedisStore {
    patient(RedisStore::open_cluster("idem", nodes.iter().map(|node| format!("redis://{node}/1"))).unwrap())
}

fn begin(store: &RedisStore, key: &'static str) -> JoinHandle<Result<Begin, Error>> {
    let store = store.clone();
    tokio::spawn(async move {
        store
            .begin(
                key.as_bytes(),
                b"f",
                b"o",
                Duration::from_secs(3600),
                BeginOptions::default(),
            )
            .await
    })
}

async fn outcome(call: JoinHandle<Result<Begin, Error>>) -> Result<Begin, (ErrorKind, bool)> {
    call.await
        .unwrap()
        .map_err(|error| (error.kind(), error.may_have_run()))
}

/// The INFO of a loading node has no cluster fields. A permanent error would make the confirmer drop its results.
#[tokio::test]
async fn a_loading_node_causes_a_transient_error() {
    let server = Node::primary(support::options());
    server.kill();
    let _loading = start_loading(&server);
    let store = store_for(&[server.address]);
    let store = store.with_connect_timeout(Duration::from_millis(500)).unwrap();
    let error = begin(&store, "k").await.unwrap().unwrap_err();
    assert!(error.is_transient() && !error.may_have_run(), "{error}");
}

/// Each change of the primary happens between the BEGIN and the COMPLETE of an operation.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn the_contract_holds_across_a_switchover_and_a_crash() {
    let cluster = Cluster::three(&options());
    let store = store_for(&cluster.addresses());
    let once = IdempotentExecutor::builder(store.clone(), "once:")
        .build()
        .unwrap();
    let crash = || {
        let old = cluster.wait_until_whole();
        cluster[old].kill();
        cluster.allow_failover(old)
    };
    let events: [(&str, &dyn Fn() -> usize); 2] =
        [("switchover", &|| cluster.move_primary()), ("crash", &crash)];

    assert_eq!(cluster[cluster.wait_until_whole()].ask("HORIZON CLEAR"), "OK");
    run_cases(&store, "before").await;
    let mut values = Vec::new();
    for (key, event) in events {
        let first = once
            .call(key, None)
            .execute_once(async || Ok::<_, Infallible>(event()))
            .await;
        let Ok(Outcome::Executed {
            value, stored: true, ..
        }) = first
        else {
            panic!("{key}: {first:?}")
        };
        values.push((key, value));
        run_cases(&store, key).await;
        check_concurrent(store.clone(), key.into()).await;
    }
    for (key, value) in values {
        let again = once
            .call(key, None)
            .execute_once(async || Ok::<_, Infallible>(0))
            .await;
        assert!(matches!(again.unwrap(), Outcome::Replayed { value: stored, .. } if stored == value));
    }
}

/// Each key has two callers. The limits are above the defaults, because the machine may stall.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn callers_see_no_error_and_no_second_run_through_failovers() {
    const CALLERS: usize = 16;
    let mut cluster = Cluster::three(&options().busy());
    let runs = Arc::new(Mutex::new(Vec::new()));
    let (progress, callers): (Vec<_>, Vec<_>) = (0..CALLERS)
        .map(|id| {
            let store = store_for(&cluster.addresses()).with_response_timeout(Duration::from_secs(2));
            let once = IdempotentExecutor::builder(store.unwrap(), "once:")
                .wait(TIMEOUT)
                .retry_for(TIMEOUT)
                .confirm_for(TIMEOUT);
            let (once, runs) = (once.build().unwrap(), Arc::clone(&runs));
            let (report, progress) = tokio::sync::watch::channel(0_u64);
            let caller = tokio::spawn(async move {
                for number in (0..).take_while(|number| report.send(*number).is_ok()) {
                    let key = format!("{}:{number}", id / 2);
                    let work = async || {
                        runs.lock().unwrap().push(key.clone());
                        tokio::time::sleep(Duration::from_millis(number % 5)).await;
                        Ok::<_, Infallible>(number)
                    };
                    assert_eq!(once.call(&key, None).run_once(work).await.unwrap(), number);
                }
            });
            (progress, caller)
        })
        .unzip();
    cluster.replace_primaries(|| {
        // A caller may be behind its twin, and only replay.
        let goal = progress.iter().map(|progress| *progress.borrow()).max().unwrap() + 3;
        wait_until("every caller continues", || {
            assert!(
                !callers.iter().any(JoinHandle::is_finished),
                "a caller has failed"
            );
            progress.iter().all(|progress| *progress.borrow() >= goal)
        });
    });
    drop(progress);
    for caller in callers {
        caller.await.unwrap();
    }
    let (runs, store) = (runs.lock().unwrap().clone(), store_for(&cluster.addresses()));
    assert_eq!(BTreeSet::from_iter(&runs).len(), runs.len(), "a key ran twice");
    assert_eq!(
        cluster[cluster.primary()].ask("SELECT 1; DBSIZE"),
        format!("OK; :{}", runs.len())
    );
    for key in runs {
        let record = store.inspect(format!("once:{key}").as_bytes()).await.unwrap();
        assert_eq!(record.unwrap().state, State::Completed, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_store_with_both_addresses_of_a_pair_finds_each_new_primary() {
    let mut pair = Pair::start(options());
    let once = IdempotentExecutor::builder(store_for(&pair.addresses()), "once:").retry_for(TIMEOUT);
    let once = once.build().unwrap();
    let run = async |key: &str, value: u32| {
        let work = async || Ok::<_, Infallible>(value);
        once.call(key, None).run_once(work).await.unwrap()
    };
    assert_eq!(run("first", 1).await, 1);
    pair.switch();
    assert_eq!([run("first", 2).await, run("second", 2).await], [1, 2]);
    // The old primary still runs, and has the store's connection.
    pair.promote();
    assert_eq!(pair.primary.ask("CONFIG SET sync-replicas 0"), "OK");
    pair.replica.wait_for("sync_replicas_missing", "1");
    assert_eq!([run("second", 3).await, run("third", 3).await], [2, 3]);
}

/// No error tells a process that only sweeps about the switch, because the old primary still answers reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_sweep_finds_the_primary_again() {
    let mut pair = Pair::start(options());
    let once = IdempotentExecutor::builder(store_for(&pair.addresses()), "once:");
    let once = once.build().unwrap();
    let sweep_reads = async |primary: &Node| {
        let mut sweep = once.sweep("mail", async |_| Ok::<_, Infallible>(Resolution::<u32>::Unknown));
        assert!(sweep.next().await.unwrap().is_none());
        primary.ask("INFO commandstats").contains("cmdstat_idemscan")
    };
    assert!(sweep_reads(&pair.primary).await);
    pair.promote();
    assert_eq!(pair.primary.ask("CONFIG SET sync-replicas 0"), "OK");
    pair.replica.wait_for("sync_replicas_missing", "1");
    assert!(sweep_reads(&pair.primary).await);
}

/// A paused member holds the reply back until the primary is dead. A resend would wait for the next primary instead of failing.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_begin_with_a_lost_reply_is_not_resent() {
    let cluster = Cluster::three(&options());
    let old = cluster.primary();
    let [paused, running] = cluster.others(old);
    // The store learns the other addresses from this node.
    let store = store_for(&[cluster[running].address]);
    assert_eq!(outcome(begin(&store, "before")).await, Ok(ACQUIRED));

    cluster[paused].pause();
    let lsn = cluster[old].number("wal_lsn");
    let lost = begin(&store, "lost");
    wait_until("the primary has executed BEGIN", || {
        cluster[old].number("wal_lsn") > lsn
    });
    cluster[old].kill();
    cluster[paused].resume();
    assert_eq!(outcome(lost).await, Err((ErrorKind::Connection, true)));

    let waiting = begin(&store, "before");
    cluster.allow_failover(old);
    assert_eq!(outcome(waiting).await, Ok(Begin::Pending));
}

/// The clients still reach the old primary, which reports the role `master` and replies NOREPLICAS.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn clients_leave_an_isolated_primary() {
    let (cluster, network) = Cluster::behind_proxies(Cluster::nodes(&options()));
    let cluster = cluster.start();
    let old = cluster.primary();
    let store = store_for(&cluster.addresses());
    assert_eq!(outcome(begin(&store, "before")).await, Ok(ACQUIRED));

    network.isolate(old, Traffic::All);
    cluster.allow_failover(old);
    cluster[old].set_timeouts(Timeouts::REAL);
    cluster[old].wait_for("cluster_state", "noreplicas");
    assert_eq!(outcome(begin(&store, "before")).await, Ok(Begin::Pending));
}

#[tokio::test]
async fn wrong_nodes_are_errors_before_any_command() {
    for nodes in [vec![], vec!["nonsense"], vec!["redis://a/0", "redis://b/1"]] {
        assert_eq!(
            RedisStore::open_cluster("idem", nodes).unwrap_err().kind(),
            ErrorKind::InvalidArgument
        );
    }
    let (_reservation, closed) = reserve_port();
    let down = store_for(&[closed])
        .with_connect_timeout(Duration::from_millis(100))
        .unwrap();
    assert_eq!(outcome(begin(&down, "k")).await, Err((ErrorKind::Timeout, false)));
    let server = Node::primary(support::options());
    let single = store_for(&[server.address]);
    assert_eq!(
        outcome(begin(&single, "k")).await,
        Err((ErrorKind::InvalidArgument, false))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_cluster_is_never_used() {
    let [own, other] = ["idem", "other"].map(|name| Cluster::three(&options().option("cluster-name", name)));
    let (primary, stranger) = (&own[own.wait_until_whole()], &other[other.wait_until_whole()]);
    assert_eq!(
        primary.ask("SELECT 1; IDEM k BEGIN other owner 600000"),
        "OK; [acquired]"
    );
    let member = own[own.others(own.primary())[0]].address;
    assert!(matches!(
        begin(&store_for(&[stranger.address, member]), "k").await,
        Ok(Ok(Begin::Conflict))
    ));
    let lost = store_for(&[stranger.address]).with_connect_timeout(TIMEOUT);
    let error = begin(&lost.unwrap(), "k").await.unwrap().unwrap_err();
    assert!(
        error.to_string().contains("belongs to the cluster `other`"),
        "{error}"
    );
    assert_eq!(stranger.ask("SELECT 1; DBSIZE"), "OK; :0");
}
