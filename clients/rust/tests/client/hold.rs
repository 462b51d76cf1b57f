//! The hold, abandoned operations, and the errors of `run_once`.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use idem_client::{
    Begin, ErrorKind, ExecuteError, IdempotentExecutor, MemoryStore, NotCompleted, Outcome, Resolution, Store,
};
use tokio::sync::Barrier;
use tokio::time::{Instant, sleep};

use crate::executor::{Call, DAY, OutOfStock, aborting, executor, never_run, succeed};
use crate::recording::{Fault, RecordingStore};
use crate::support::Server;

const SECOND: Duration = Duration::from_secs(1);

fn store_on_tokio_clock() -> RecordingStore {
    let started = Instant::now();
    RecordingStore::over(MemoryStore::with_clock(move || {
        started.elapsed().as_millis().try_into().unwrap()
    }))
}

/// Leaves the record of a worker that died after BEGIN.
pub(crate) async fn abandon(store: &impl Store, key: &str) {
    let hold = Duration::from_millis(1);
    let begin = || store.begin(key.as_bytes(), b"-", b"dead", DAY, Some(hold).into());
    while !matches!(begin().await.unwrap(), Begin::Abandoned(_)) {
        sleep(hold).await;
    }
}

#[tokio::test]
async fn run_once_is_ok_only_for_work_that_ran() {
    let server = Server::start("run_once_is_ok_only_for_work_that_ran");
    let store = server.store();
    let once = executor(&store);
    assert_eq!(once.run_once("k", "f", None, succeed).await.unwrap(), 42);
    assert_eq!(once.run_once("k", "f", None, never_run).await.unwrap(), 42);
    let error = async |key| {
        once.run_once(key, None, None, async || Err::<u32, _>(OutOfStock))
            .await
            .unwrap_err()
    };
    assert!(matches!(error("k").await, NotCompleted::Conflict));
    assert!(matches!(
        error("fails").await,
        NotCompleted::Failed(ExecuteError::Work(_))
    ));
    assert!(matches!(error("fails").await, NotCompleted::Pending));

    abandon(&store, "test:left").await;
    let record = store.inspect(b"test:left").await.unwrap().unwrap();
    let hold_end = UNIX_EPOCH + Duration::from_millis(record.hold_until_ms.unwrap());
    let abandoned = error("left").await;
    assert!(
        matches!(abandoned, NotCompleted::Abandoned { owner, since } if owner == b"dead" && since == hold_end)
    );

    server.idemd().sigkill();
    assert!(matches!(
        error("new").await,
        NotCompleted::Failed(ExecuteError::Begin(_))
    ));
}

/// The barrier makes all callers resolve the same record, each with its own decision.
#[tokio::test]
async fn concurrent_resolvers_agree_on_one_result() {
    let server = Server::start("concurrent_resolvers");
    let store = server.store();
    for (key, expected_runs) in [("charged", 0), ("not charged", 1)] {
        abandon(&store, &format!("test:{key}")).await;
        let (barrier, receipts) = (Arc::new(Barrier::new(8)), AtomicU32::new(0));
        let builder =
            IdempotentExecutor::builder(store.clone(), "test:").resolve_abandoned(move |operation| {
                let (barrier, receipt) = (Arc::clone(&barrier), receipts.fetch_add(1, Ordering::SeqCst));
                async move {
                    barrier.wait().await;
                    if operation.key == b"charged" {
                        Resolution::Completed(receipt)
                    } else {
                        Resolution::RunAgain
                    }
                }
            });
        let (once, runs) = (builder.build().unwrap(), AtomicU32::new(0));
        let work = || async { Ok::<_, OutOfStock>(100 + runs.fetch_add(1, Ordering::SeqCst)) };
        let results = join_all((0..8).map(|_| once.run_once(key, None, None, work))).await;
        let stored = once.run_once(key, None, None, never_run).await.unwrap();
        for result in results {
            match result {
                Err(NotCompleted::Pending) if expected_runs == 1 => {}
                result => assert_eq!(result.unwrap(), stored),
            }
        }
        assert_eq!(runs.into_inner(), expected_runs);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_effect_or_a_value_of_the_wrong_type_writes_nothing() {
    let store = store_on_tokio_clock();
    abandon(&store.memory, "test:k").await;
    let call = async |resolution: Resolution<&'static str>| {
        let builder = IdempotentExecutor::builder(store.clone(), "test:")
            .resolve_abandoned(move |_| std::future::ready(resolution.clone()));
        builder
            .build()
            .unwrap()
            .execute_once("k", None, None, never_run)
            .await
    };
    assert!(matches!(
        call(Resolution::Unknown).await,
        Ok(Outcome::Abandoned { .. })
    ));
    assert!(matches!(
        call(Resolution::Completed("text")).await,
        Err(ExecuteError::Undecodable { .. })
    ));
    assert_eq!(store.take_names(), ["begin", "begin"]);
}

#[tokio::test(start_paused = true)]
async fn an_operation_with_an_unsent_result_is_not_abandoned() {
    let store = store_on_tokio_clock();
    let once = executor(&store);
    store.fail_all("complete", Fault::Refused(ErrorKind::NoSpace));
    once.run_once("k", None, None, succeed).await.unwrap_err();
    sleep(60 * SECOND).await;
    assert_eq!(
        once.execute_once("k", None, None, never_run).await.unwrap(),
        Outcome::Pending
    );
    store.recover();
    assert_eq!(once.run_once("k", None, None, never_run).await.unwrap(), 42);
}

/// The reply to BEGIN takes 5 s of the hold.
#[tokio::test(start_paused = true)]
async fn the_work_is_dropped_when_the_hold_ends() {
    let store = store_on_tokio_clock();
    for (key, once, retention, hold_s, is_abandoned) in [
        ("default", executor(&store), DAY, 60, true),
        ("aborted", aborting(&store), DAY, 60, true),
        ("expired", executor(&store), 9 * SECOND, 9, false),
    ] {
        let started = Instant::now();
        store.fail_next("begin", Fault::Slow(5 * SECOND));
        let hung: Call<u32> = once.execute_once(key, None, retention, pending).await;
        assert!(matches!(hung, Err(ExecuteError::HoldExpired { .. })), "{hung:?}");
        assert_eq!(started.elapsed().as_secs(), hold_s);
        match once.execute_once(key, None, None, succeed).await.unwrap() {
            Outcome::Abandoned { .. } if is_abandoned => {}
            Outcome::Executed { .. } if !is_abandoned => {}
            other => panic!("{key}: {other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_work_does_not_start_after_the_hold() {
    let store = store_on_tokio_clock();
    store.fail_next("begin", Fault::Slow(60 * SECOND));
    let late = executor(&store).execute_once("k", None, None, never_run).await;
    assert!(matches!(late, Err(ExecuteError::Begin(error)) if error.is_transient()));
    assert_eq!(store.memory.inspect(b"test:k"), None);
}

#[tokio::test(start_paused = true)]
async fn without_a_hold_the_work_has_no_limit() {
    let store = store_on_tokio_clock();
    let builder = IdempotentExecutor::builder(store.clone(), "test:").hold(None);
    let work = async || {
        sleep(DAY / 2).await;
        Ok::<_, OutOfStock>(store.memory.inspect(b"test:k").unwrap().hold_until_ms)
    };
    assert_eq!(
        builder
            .build()
            .unwrap()
            .run_once("k", None, None, work)
            .await
            .unwrap(),
        None
    );
}

#[test]
fn build_checks_the_hold_and_settle_for() {
    let builder = || IdempotentExecutor::builder(MemoryStore::new(), "test:");
    for (hold, is_valid) in [
        (Duration::ZERO, false),
        (SECOND / 3, false),
        (SECOND / 1000, true),
        (DAY, true),
        (DAY + SECOND, false),
    ] {
        assert_eq!(builder().hold(hold).build().is_ok(), is_valid, "{hold:?}");
    }
    assert!(builder().settle_for(Duration::ZERO).build().is_err());
    let resolving = builder().resolve_abandoned(async |_| Resolution::<()>::Unknown);
    assert!(resolving.hold(None).build().is_err());
}
