//! Lost replies, dropped callers and the settler's bounds, with injected faults and a paused clock.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use idem_client::{
    Admission, Begin, BeginOptions, ErrorKind, ExecuteError, IdempotentExecutor, NotCompleted, Operation,
    RESULT_BYTES, Settler, SettlerOptions, State, Store,
};
use tokio::time::{Instant, sleep};

use crate::executor::{DAY, OutOfStock, aborting, executor, never_run, succeed};
use crate::recording::{Fault, RecordingStore};

const SECOND: Duration = Duration::from_secs(1);
const DOWN: Fault = Fault::Refused(ErrorKind::Connection);

async fn begin_error(once: &IdempotentExecutor<RecordingStore>, key: impl ToString) -> ErrorKind {
    match once.execute_once(key.to_string(), None, None, never_run).await {
        Err(ExecuteError::Begin(error)) => error.kind(),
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
    assert_eq!(reply.unwrap(), Begin::Acquired { fence: None });
}

#[tokio::test(start_paused = true)]
async fn a_begin_that_arrives_after_the_abort_is_removed() {
    for (arrives_ms, removed_s) in [(500, 1), (2_000, 3), (9_000, 10)] {
        let store = RecordingStore::new();
        let (once, started) = (executor(&store), Instant::now());
        store.fail_next("begin", Fault::CommandLost);
        begin_error(&once, "k").await;
        sleep(Duration::from_millis(arrives_ms)).await;
        deliver_late_begin(&store).await;
        once.idle().await;
        assert_eq!(
            (store.memory.inspect(b"test:k"), started.elapsed().as_secs()),
            (None, removed_s)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_does_not_wait_for_the_next_abort() {
    for fingerprint in ["-", "changed"] {
        let store = RecordingStore::new();
        let (once, started) = (executor(&store), Instant::now());
        store.fail_next("begin", Fault::CommandLost);
        begin_error(&once, "k").await;
        sleep(4 * SECOND).await;
        deliver_late_begin(&store).await;
        assert_eq!(once.run_once("k", fingerprint, None, succeed).await.unwrap(), 42);
        once.idle().await;
        assert_eq!(started.elapsed().as_secs(), 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_dropped_during_begin_aborts_only_its_own_record() {
    let store = RecordingStore::new();
    let once = executor(&store);
    for names in [vec!["begin", "abort"], vec!["begin"]] {
        store.fail_next("begin", Fault::Slow(SECOND));
        assert!(once.run_once("k", None, None, never_run).now_or_never().is_none());
        once.idle().await;
        assert_eq!(store.take_names(), names);
        assert_eq!(once.run_once("k", None, None, succeed).await.unwrap(), 42);
        store.take_names();
    }
}

/// The work has taken effect, so ABORT could allow a second run.
#[tokio::test(start_paused = true)]
async fn a_caller_dropped_during_complete_still_completes() {
    let store = RecordingStore::new();
    store.fail_next("complete", Fault::Hangs);
    let once = aborting(&store);
    assert!(once.run_once("k", None, None, succeed).now_or_never().is_none());
    once.idle().await;
    assert_eq!(store.take_names(), ["begin", "complete", "complete"]);
    assert_eq!(once.run_once("k", None, None, never_run).await.unwrap(), 42);
}

#[tokio::test(start_paused = true)]
async fn complete_is_repeated_unless_it_is_rejected_permanently() {
    for (fault, is_repeated) in [
        (Fault::ReplyLost, true),
        (Fault::CommandLost, true),
        (DOWN, true),
        (Fault::Refused(ErrorKind::NoSpace), true),
        (Fault::Refused(ErrorKind::NotWritable), true),
        (Fault::Refused(ErrorKind::NoReplicas), true),
        (Fault::Refused(ErrorKind::WrongType), false),
    ] {
        let store = RecordingStore::new();
        store.fail_next("complete", fault);
        let once = aborting(&store);
        let result = once.run_once("k", None, None, succeed).await;
        once.idle().await;
        let expected = if is_repeated {
            (Ok(42), vec!["begin", "complete", "complete"])
        } else {
            (Err(Some(42)), vec!["begin", "complete"])
        };
        assert_eq!(
            (result.map_err(NotCompleted::into_value), store.take_names()),
            expected,
            "{fault:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn settling_outlasts_the_caller_and_ends_at_the_deadline() {
    for (recovers, state, idle_s) in [(true, State::Completed, 30), (false, State::Pending, 100)] {
        let store = RecordingStore::new();
        store.fail_all("complete", DOWN);
        let (once, started) = (executor(&store), Instant::now());
        let error = once.run_once("k", None, 100 * SECOND, succeed).await.unwrap_err();
        assert_eq!((error.into_value(), started.elapsed().as_secs()), (Some(42), 30));
        if recovers {
            store.recover();
        }
        once.idle().await;
        assert_eq!(started.elapsed().as_secs(), idle_s);
        assert_eq!(store.memory.inspect(b"test:k").unwrap().state, state);
    }
}

#[tokio::test(start_paused = true)]
async fn only_unanswered_operations_count_towards_the_bound() {
    let store = RecordingStore::new();
    let once = executor(&store);
    let slow = || sleep(SECOND).map(Ok::<_, OutOfStock>);
    let healthy = (0..1100).map(|number| once.run_once(format!("healthy {number}"), None, None, slow));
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
    assert_eq!(once.run_once("k", None, None, succeed).await.unwrap(), 42);
}

#[tokio::test(start_paused = true)]
async fn waiting_results_are_bounded_in_bytes() {
    let store = RecordingStore::new();
    store.fail_all("complete", DOWN);
    let settler = Settler::new(
        store,
        SettlerOptions {
            settle_for: SECOND,
            retry_for: None,
            wait: Duration::ZERO,
            instrumented: false,
        },
    );
    let begin = async |key: u8| {
        let operation = Operation {
            key: &[key],
            fingerprint: b"f",
            retention: 60 * SECOND,
            hold: None,
        };
        settler.begin(operation).await
    };
    for key in 0..16 {
        let Ok(Admission::Acquired(attempt)) = begin(key).await else {
            panic!("operation {key} was not acquired");
        };
        drop(attempt.complete(vec![0; RESULT_BYTES].into()));
    }
    assert_eq!(settler.unsettled(), 16);
    assert_eq!(begin(16).await.unwrap_err().kind(), ErrorKind::Overloaded);
    settler.idle().await;
    assert!(begin(16).await.is_ok());
}
