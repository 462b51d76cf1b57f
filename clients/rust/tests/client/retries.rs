//! `retry_for` and `wait`, with injected faults and a paused clock, and against the vectors of all three packages.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use idem_client::{
    Error, ErrorKind, ExecuteError, ExecutorBuilder, IdempotentExecutor, MemoryStore, NotCompleted, Outcome,
    RedisStore, State, Store,
};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::executor::{OutOfStock, executor, never_run, succeed};
use crate::recording::{Fault, RecordingStore};
use crate::settling::deliver_late_begin;
use crate::support::Server;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn vectors<T: serde::de::DeserializeOwned>(pointer: &str) -> T {
    let all: Value = serde_json::from_str(include_str!("../../../testdata/vectors.json")).unwrap();
    T::deserialize(all.pointer(pointer).unwrap()).unwrap()
}

fn retrying(store: &RecordingStore) -> ExecutorBuilder<RecordingStore> {
    IdempotentExecutor::builder(store.clone(), "test:").retry_for(5 * SECOND)
}

fn owners(store: &RecordingStore) -> usize {
    HashSet::<Vec<u8>>::from_iter(store.commands().into_iter().map(|command| command.owner)).len()
}

/// Asserts that the commands follow the pauses of the vectors, and that the last one is sent at `limit_ms`.
fn check_pauses(store: &RecordingStore, pointer: &str, limit_ms: u128) {
    let (commands, pauses) = (store.commands(), vectors::<Vec<u128>>(pointer));
    let mut expected = vec![0];
    while let Some(last) = expected.last().filter(|last| **last < limit_ms) {
        expected.push(limit_ms.min(last + pauses[expected.len().min(pauses.len()) - 1]));
    }
    let sent = commands
        .iter()
        .map(|command| (command.sent - commands[0].sent).as_millis());
    assert_eq!(Vec::from_iter(sent), expected);
}

#[tokio::test(start_paused = true)]
async fn only_a_cluster_retries_by_default() {
    for (is_cluster, default) in [(true, "retry_for_cluster_ms"), (false, "retry_for_server_ms")] {
        let mut store = RecordingStore::new();
        store.is_cluster = is_cluster;
        store.fail_all("begin", Fault::Refused(ErrorKind::NotWritable));
        executor(&store)
            .run_once("k", None, None, never_run)
            .await
            .unwrap_err();
        check_pauses(
            &store,
            "/retry/pauses_ms",
            vectors(&format!("/defaults/{default}")),
        );
    }
    let cluster = RedisStore::open_cluster("idem", ["redis://a"]).unwrap();
    assert!(
        cluster
            .with_replicas(1)
            .with_response_timeout(SECOND)
            .unwrap()
            .is_cluster()
    );
    assert!(!RedisStore::open("redis://a").unwrap().is_cluster());
}

#[tokio::test(start_paused = true)]
async fn the_error_decides_whether_begin_is_repeated() {
    for (pointer, is_repeated) in [("/retry/repeated", true), ("/retry/final", false)] {
        for reply in vectors::<Vec<String>>(pointer) {
            let parsed = redis::parse_redis_value(format!("-{reply}\r\n").as_bytes()).unwrap();
            let store = RecordingStore::new();
            store.fail_next(
                "begin",
                Fault::Refused(Error::from(parsed.extract_error().unwrap_err()).kind()),
            );
            let once = retrying(&store).build().unwrap();
            let result = once.run_once("k", None, None, succeed).await;
            assert_eq!(result.is_ok(), is_repeated, "{reply}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_begin_is_repeated_with_its_owner_and_leaves_nothing_to_settle() {
    for fault in [Fault::ReplyLost, Fault::CommandLost] {
        let store = RecordingStore::new();
        store.fail_next("begin", fault);
        let once = retrying(&store).build().unwrap();
        assert_eq!(once.run_once("k", None, None, succeed).await.unwrap(), 42);
        once.idle().await;
        assert_eq!(owners(&store), 1);
        assert_eq!(store.take_names(), ["begin", "begin", "complete"]);
    }
}

/// The first BEGIN is still in the network when the call gives its token up, and when an ABORT replies 1.
#[tokio::test(start_paused = true)]
async fn a_late_copy_of_begin_is_removed_however_the_call_ends() {
    for ending in [
        "retry_for",
        "error",
        "failed work",
        "dropped work",
        "dropped pause",
        "dropped BEGIN",
    ] {
        let store = RecordingStore::new();
        let once = retrying(&store).abort_on_error(true).build().unwrap();
        store.fail_next("begin", Fault::ReplyLost);
        let mut patience = 60 * SECOND;
        match ending {
            "retry_for" => {
                (0..100).for_each(|_| store.fail_next("begin", Fault::Refused(ErrorKind::Connection)))
            }
            "error" => store.fail_next("begin", Fault::Refused(ErrorKind::NoMemory)),
            "dropped BEGIN" => {
                store.fail_next("begin", Fault::Slow(SECOND));
                patience = SECOND / 2;
            }
            "dropped work" => patience = SECOND / 2,
            "dropped pause" => patience = Duration::from_millis(5),
            _ => {}
        }
        let work = || sleep(SECOND).map(|()| Err::<u32, _>(OutOfStock));
        if let Ok(Err(NotCompleted::Failed(
            ExecuteError::Refused(error) | ExecuteError::Begin(error) | ExecuteError::Complete { error, .. },
        ))) = timeout(patience, once.run_once("k", None, None, work)).await
        {
            assert!(error.may_have_run(), "{ending}");
        }
        sleep(9 * SECOND).await;
        deliver_late_begin(&store).await;
        once.idle().await;
        assert_eq!(store.memory.inspect(b"test:k"), None, "{ending}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_copy_of_begin_is_removed_after_the_reply_pending() {
    let store = RecordingStore::new();
    let once = retrying(&store).build().unwrap();
    let other = store
        .memory
        .begin(b"test:k", b"-", b"other", 60 * SECOND, None.into());
    drop(other.await.unwrap());
    store.fail_next("begin", Fault::CommandLost);
    assert_eq!(
        once.execute_once("k", None, None, never_run).await.unwrap(),
        Outcome::Pending
    );
    assert!(store.memory.abort(b"test:k", b"-", b"other").await.unwrap());
    deliver_late_begin(&store).await;
    once.idle().await;
    assert_eq!(store.memory.inspect(b"test:k"), None);
}

#[tokio::test(start_paused = true)]
async fn failed_work_stays_pending_after_a_lost_begin() {
    let store = RecordingStore::new();
    store.fail_next("begin", Fault::ReplyLost);
    let once = retrying(&store).build().unwrap();
    let failed = once.run_once("k", None, None, async || Err::<u32, _>(OutOfStock));
    failed.await.unwrap_err();
    once.idle().await;
    assert_eq!(store.memory.inspect(b"test:k").unwrap().state, State::Pending);
}

/// The server's clock runs with the test's, or stands still. It thus replies `abandoned` or `acquired`.
#[tokio::test(start_paused = true)]
async fn an_outage_longer_than_the_hold_leads_to_a_new_owner() {
    for (first, server_speed, owner_count) in [
        (Fault::ReplyLost, 1, 2),
        (Fault::ReplyLost, 0, 2),
        (Fault::Refused(ErrorKind::Connection), 1, 1),
    ] {
        let started = tokio::time::Instant::now();
        let clock = move || server_speed * u64::try_from(started.elapsed().as_millis()).unwrap();
        let store = RecordingStore::over(MemoryStore::with_clock(clock));
        store.fail_next("begin", first);
        (0..12).for_each(|_| store.fail_next("begin", Fault::Refused(ErrorKind::NoReplicas)));
        let once = retrying(&store)
            .hold(SECOND)
            .resolve_abandoned::<u32, _>(|_| async { panic!("the work has not begun") });
        let work = || sleep(SECOND * 9 / 10).then(|()| succeed());
        let outcome = once.build().unwrap().execute_once("k", None, None, work).await;
        assert_eq!(
            outcome.unwrap(),
            Outcome::Executed {
                value: 42,
                stored: true
            }
        );
        assert_eq!(owners(&store), owner_count, "{first:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_asks_with_new_owners_until_the_end_of_its_wait() {
    for wait_ms in [None, Some(2000)] {
        let store = RecordingStore::new();
        let other = store
            .memory
            .begin(b"test:k", b"-", b"other", 60 * SECOND, None.into());
        drop(other.await.unwrap());
        let once = wait_ms
            .into_iter()
            .fold(retrying(&store), |once, ms| once.wait(Duration::from_millis(ms)));
        let once = once.build().unwrap();
        assert_eq!(
            once.execute_once("k", None, None, never_run).await.unwrap(),
            Outcome::Pending
        );
        check_pauses(
            &store,
            "/wait/pauses_ms",
            wait_ms.map_or(vectors("/defaults/wait_ms"), u128::from),
        );
        assert_eq!(owners(&store), store.commands().len());
        store.take_names();
        assert_eq!(
            once.execute_once("k", "other", None, never_run).await.unwrap(),
            Outcome::Conflict
        );
        assert_eq!(store.take_names(), ["begin"]);
    }
}

#[tokio::test]
async fn fifty_duplicates_that_wait_get_the_value_of_one_run() {
    let server = Server::start("fifty_duplicates");
    let once = IdempotentExecutor::builder(server.store(), "test:").wait(Duration::MAX);
    let (once, runs) = (once.build().unwrap(), AtomicU64::new(0));
    let mut probe = idem_harness::process::Client::connect(server.address()).unwrap();
    let finish = tokio::sync::Notify::new();
    let work = || async {
        let run = runs.fetch_add(1, SeqCst);
        finish.notified().await;
        Ok::<_, OutOfStock>(run + 7)
    };
    let calls = join_all((0..51).map(|_| once.run_once("k", None, None, work)));
    let (values, ()) = tokio::join!(calls, async {
        while probe.info("idem_pending") < 100 {
            sleep(Duration::from_millis(10)).await;
        }
        finish.notify_one();
    });
    assert!(values.into_iter().all(|value| value.unwrap() == 7));
    assert_eq!(runs.load(SeqCst), 1);
}
