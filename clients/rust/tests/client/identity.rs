//! A store never sends IDEM to another deployment, and leaves a connection that leads to the wrong shard.

use std::convert::Infallible;
use std::time::Duration;

use idem_client::{
    Begin, BeginOptions, CallError, ErrorKind, Failure, IdempotentExecutor, RedisStore, Store,
};
use idem_harness::alias::Alias;
use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options};
use idem_harness::shards::{Shard, Shards, key_in};
use idem_harness::wait::TIMEOUT;

use crate::support::{ACQUIRED, patient};

fn url(node: &Node) -> String {
    format!("redis://{}", node.address)
}

async fn begin(store: &RedisStore, key: &str) -> Result<Begin, ErrorKind> {
    let ttl = Duration::from_secs(3600);
    let begun = store.begin(key.as_bytes(), b"f", b"o", ttl, BeginOptions::default());
    begun.await.map_err(|error| error.kind())
}

/// Puts a new deployment at the node's address.
fn replace(node: &mut Node) {
    node.kill();
    node.wipe();
    node.start();
}

/// The call does not use its `retry_for`, leaves nothing to confirm, and names the address and then the `cause`.
pub(crate) async fn assert_fails_at_once(store: RedisStore, cause: &str) {
    let once = IdempotentExecutor::builder(store, "p:")
        .retry_for(TIMEOUT * 2)
        .build()
        .unwrap();
    let call = once
        .call("k", None)
        .execute_once(async || Ok::<_, Infallible>(()));
    let Ok(Err(CallError {
        failure: Failure::Store(error),
        ..
    })) = tokio::time::timeout(TIMEOUT / 2, call).await
    else {
        panic!("{cause}: the call did not fail in time")
    };
    assert!(error.is_transient() && !error.may_have_run(), "{error}");
    assert!(
        error.to_string().split_once(": ").unwrap().1.starts_with(cause),
        "{error}"
    );
}

#[track_caller]
fn assert_got_no_idem(node: &Node) {
    assert!(!node.ask("INFO commandstats").contains("cmdstat_idem"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_cluster_with_the_same_name_and_addresses_is_refused() {
    let mut cluster = Cluster::with_witness(&options());
    let ids = cluster.nodes.iter().map(|node| node.ask("DEPLOYMENT"));
    assert_eq!(std::collections::BTreeSet::from_iter(ids).len(), 1);
    let store = patient(RedisStore::open_cluster("idem", cluster.nodes.iter().map(url)).unwrap());
    assert_eq!(begin(&store, "k").await, Ok(ACQUIRED));
    cluster.kill_together(0..3);
    cluster.nodes.iter().for_each(Node::wipe);
    cluster[0].start();
    assert!(cluster[0].ask("DEPLOYMENT").starts_with("-CLUSTERDOWN"));
    (1..3).for_each(|index| cluster[index].start());
    cluster.wait_until_whole();
    assert_fails_at_once(store, "the node belongs to the deployment").await;

    let store = RedisStore::open_cluster("other", cluster.nodes.iter().map(url)).unwrap();
    assert_fails_at_once(patient(store), "the node belongs to the cluster").await;
    cluster.nodes.iter().for_each(assert_got_no_idem);
    // A node that is down may return as the primary.
    cluster[2].kill();
    let store = RedisStore::open_cluster("other", cluster.nodes.iter().map(url)).unwrap();
    let store = store.with_connect_timeout(Duration::from_millis(300)).unwrap();
    assert_eq!(begin(&store, "k").await, Err(ErrorKind::Timeout));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_deployment_at_the_address_of_a_removed_shard_gets_no_command() {
    let mut shards = Shards::created(&[1, 1], &options());
    let store = patient(RedisStore::open_shards([1, 0].map(|index| url(shards[index].primary()))).unwrap());
    let keys = Vec::from_iter((0..40).map(|number| format!("op:{number}")));
    for key in &keys {
        assert_eq!(begin(&store, key).await, Ok(ACQUIRED));
    }
    shards.rebalance(&[1]);
    shards.run("shards remove @0 @1");
    replace(&mut shards[1].nodes_mut()[0]);
    shards.create(&[1]);
    let began = std::time::Instant::now();
    for key in &keys {
        while let reply = begin(&store, key).await
            && reply != Ok(Begin::Pending)
        {
            // The other shard is right, so `retry_for` must continue.
            assert_ne!(reply, Err(ErrorKind::OtherDeployment));
            assert_got_no_idem(shards[1].primary());
            assert!(began.elapsed() < TIMEOUT);
        }
    }
    replace(&mut shards[0].nodes_mut()[0]);
    shards.create(&[0]);
    assert_fails_at_once(store, "the node belongs to the deployment").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_connection_to_the_wrong_shard_is_replaced_at_once() {
    let mut node = Node::new("named", options().option("shard", "yes"));
    let (own, name) = (node.address, Alias::of(node.address));
    let announced = format!("{}@{}", name.address, node.peer_port);
    node.options = node.options.clone().option("announce", announced);
    let shards = Shards::of([Shard::Single(Box::new(node)), Shard::new(1, &options(), None)]);
    shards.create(&[0, 1]);
    let (store, key) = (
        patient(RedisStore::open_shards([url(shards[1].primary())]).unwrap()),
        key_in("k", "0"),
    );
    name.point_to(shards[1].primary().address);
    assert_eq!(begin(&store, &key).await, Err(ErrorKind::NotWritable));
    name.point_to(own);
    assert_eq!(begin(&store, &key).await, Ok(ACQUIRED));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_repeated_complete_outlasts_a_single_server_at_the_clusters_address() {
    let (cluster, single) = (Cluster::three(&options()), Node::primary(options()));
    let primary = &cluster[cluster.primary()];
    let name = Alias::of(primary.address);
    let url = format!("redis://{}", name.address);
    let once = IdempotentExecutor::builder(RedisStore::open_cluster("idem", [url]).unwrap(), "p:");
    let once = once.confirm_for(Duration::from_millis(300)).build().unwrap();
    let work = async || {
        name.point_to(single.address);
        primary.ask("CLIENT KILL TYPE normal");
        Ok::<_, Infallible>(7)
    };
    once.call("k", "f").run_once(work).await.unwrap_err();
    name.point_to(primary.address);
    once.idle().await;
    assert_eq!(primary.ask("IDEM p:k BEGIN f x 1000"), "[completed 7]");
}
