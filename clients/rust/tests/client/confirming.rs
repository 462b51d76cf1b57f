//! Lost replies, dropped callers and the confirmer's bounds, with injected faults and a paused clock.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use idem_client::internal::{Admission, Confirmer, ConfirmerOptions};
use idem_client::{BeginOptions, CallError, ErrorKind, Failure, IdempotentExecutor, RESULT_BYTES, Store};
use tokio::time::sleep;

use crate::executor::{DAY, OutOfStock, aborting, executor, never_run, succeed};
use crate::recording::{Fault, RecordingStore};
use crate::support::ACQUIRED;

const SECOND: Duration = Duration::from_secs(1);
const DOWN: Fault = Fault::Refused(ErrorKind::Connection);

async fn begin_error(once: &IdempotentExecutor<RecordingStore>, key: impl ToString) -> ErrorKind {
    match once.call(key.to_string(), None).execute_once(never_run).await {
        Err(CallError {
            failure: Failure::Store(error),
            ..
        }) => error.kind(),
        other => panic!("{other:?}"),
    }
}

/// Executes the first recorded command, which is a BEGIN.
pub(crate) async fn deliver_late_begin(store: &RecordingStore) {
    let late = store.commands().remove(0);
    let reply = store
        .memory
        .begin(
            &late.key,
            &late.fingerprint,
            &late.owner,
            DAY,
            BeginOptions::default(),
        )
        .await;
    assert_eq!(reply.unwrap(), ACQUIRED);
}

#[tokio::test(start_paused = true)]
async fn a_caller_dropped_during_begin_aborts_only_its_own_record() {
    let store = RecordingStore::new();
    let once = executor(&store);
    for names in [vec!["begin", "abort"], vec!["begin"]] {
        store.fail_next("begin", Fault::Slow(SECOND));
        assert!(once.call("k", None).run_once(never_run).now_or_never().is_none());
        once.idle().await;
        assert_eq!(store.take_names(), names);
        assert_eq!(once.call("k", None).run_once(succeed).await.unwrap(), 42);
        store.take_names();
    }
}

/// The work has taken effect, so ABORT could allow a second run.
#[tokio::test(start_paused = true)]
async fn a_caller_dropped_during_complete_still_completes() {
    let store = RecordingStore::new();
    store.fail_next("complete", Fault::Hangs);
    let once = aborting(&store);
    assert!(once.call("k", None).run_once(succeed).now_or_never().is_none());
    once.idle().await;
    assert_eq!(store.take_names(), ["begin", "complete", "complete"]);
    assert_eq!(once.call("k", None).run_once(never_run).await.unwrap(), 42);
}

#[tokio::test(start_paused = true)]
async fn only_unanswered_operations_count_towards_the_bound() {
    let store = RecordingStore::new();
    let once = executor(&store);
    let slow = || sleep(SECOND).map(Ok::<_, OutOfStock>);
    let healthy = (0..1100).map(|number| once.call(format!("healthy {number}"), None).run_once(slow));
    assert!(join_all(healthy).await.iter().all(Result::is_ok));

    for (fault, calls) in [(DOWN, 1100), (Fault::CommandLost, 1024)] {
        store.fail_all("begin", fault);
        store.fail_all("abort", DOWN);
        for number in 0..calls {
            assert_eq!(begin_error(&once, number).await, ErrorKind::Connection);
        }
    }
    store.take_names();
    assert_eq!(begin_error(&once, "k").await, ErrorKind::Overloaded);
    assert!(store.take_names().is_empty());

    // Each ABORT gets 0, and its task sleeps.
    store.recover();
    sleep(SECOND / 2).await;
    assert_eq!(once.call("k", None).run_once(succeed).await.unwrap(), 42);
}

#[tokio::test(start_paused = true)]
async fn waiting_results_are_bounded_in_bytes() {
    let store = RecordingStore::new();
    store.fail_all("complete", DOWN);
    let confirmer = Confirmer::new(
        store,
        ConfirmerOptions {
            confirm_for: SECOND,
            retry_for: Some(Duration::ZERO),
            wait: Duration::ZERO,
            instrumented: false,
            encryption: None,
        },
    );
    let begin = async |key: u8| {
        let mut claim = confirmer.claim(&[key], b"f", 60 * SECOND, None).await?;
        confirmer.begin(&mut claim).await
    };
    for key in 0..16 {
        let Ok(Admission::Acquired(attempt)) = begin(key).await else {
            panic!("operation {key} was not acquired");
        };
        drop(attempt.complete(vec![0; RESULT_BYTES].into()));
    }
    assert_eq!(confirmer.unconfirmed(), 16);
    assert_eq!(begin(16).await.unwrap_err().kind(), ErrorKind::Overloaded);
    confirmer.idle().await;
    assert!(begin(16).await.is_ok());
}
