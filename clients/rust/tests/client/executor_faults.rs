//! The executor with failing work, failing commands, lost replies and cancelled calls.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use idem_client::{ErrorKind, ExecuteError, Outcome, State, Store};
use tokio::sync::oneshot;

use crate::executor::{Call, OutOfStock, aborting, executor, never_run, succeed};
use crate::recording::{Fault, RecordingStore};

async fn fail() -> Result<u32, OutOfStock> {
    Err(OutOfStock)
}

#[tokio::test]
async fn failed_work_leaves_its_record_pending() {
    let store = RecordingStore::new();
    let once = executor(&store);
    let failed: Call<u32> = once.execute_once("k", None, None, fail).await;
    assert!(
        matches!(failed, Err(ExecuteError::Work(OutOfStock))),
        "{failed:?}"
    );
    let again: Call<u32> = once.execute_once("k", None, None, never_run).await;
    assert_eq!(again.unwrap(), Outcome::Pending);
    assert_eq!(store.take_names(), ["begin", "begin"]);
}

#[tokio::test]
async fn abort_on_error_lets_a_retry_run() {
    let store = RecordingStore::new();
    let once = aborting(&store);
    let failed: Call<u32> = once.execute_once("k", None, None, fail).await;
    assert!(
        matches!(failed, Err(ExecuteError::Work(OutOfStock))),
        "{failed:?}"
    );
    assert_eq!(store.take_names(), ["begin", "abort"]);
    let again: Call<u32> = once.execute_once("k", None, None, succeed).await;
    assert_eq!(
        again.unwrap(),
        Outcome::Executed {
            value: 42,
            stored: true
        }
    );
    assert_eq!(store.take_names(), ["begin", "complete"]);
}

#[tokio::test]
async fn a_late_abort_does_not_free_the_next_attempt() {
    let store = RecordingStore::new();
    let once = aborting(&store);
    let _: Call<u32> = once.execute_once("k", None, None, fail).await;
    let first = store.commands()[0].clone();
    let second: Call<u32> = once
        .execute_once("k", None, None, async || {
            assert!(
                !store
                    .memory
                    .abort(&first.key, &first.fingerprint, &first.owner)
                    .await
                    .unwrap()
            );
            Ok(1)
        })
        .await;
    assert_eq!(
        second.unwrap(),
        Outcome::Executed {
            value: 1,
            stored: true
        }
    );
}

#[tokio::test]
async fn a_failed_abort_never_hides_the_error_of_the_work() {
    let store = RecordingStore::new();
    let once = aborting(&store);
    for fault in [
        Fault::Refused(ErrorKind::Unsupported),
        Fault::Refused(ErrorKind::NotWritable),
        Fault::ReplyLost,
        Fault::CommandLost,
    ] {
        store.fail_next("abort", fault);
        let key = format!("{fault:?}");
        let failed: Call<u32> = once.execute_once(&key, None, None, fail).await;
        assert!(
            matches!(failed, Err(ExecuteError::Work(OutOfStock))),
            "{failed:?}"
        );
        assert_eq!(store.take_names(), ["begin", "abort"], "ABORT is not retried");
    }
}

#[tokio::test]
async fn a_panic_propagates_and_aborts_if_configured() {
    for (is_aborting, names) in [(false, vec!["begin"]), (true, vec!["begin", "abort"])] {
        let store = RecordingStore::new();
        let once = if is_aborting {
            aborting(&store)
        } else {
            executor(&store)
        };
        // Panic on the first poll, and on a later poll.
        for (key, immediately) in [("first", true), ("later", false)] {
            let work = async || -> Result<u32, OutOfStock> {
                if !immediately {
                    tokio::task::yield_now().await;
                }
                panic!("deliberate panic")
            };
            let call = once.execute_once(key, None, None, work);
            let panic = AssertUnwindSafe(call)
                .catch_unwind()
                .await
                .expect_err("the panic propagates");
            assert_eq!(panic.downcast_ref::<&str>(), Some(&"deliberate panic"));
            assert_eq!(store.take_names(), names);
            let left = store.memory.inspect(format!("test:{key}").as_bytes());
            assert_eq!(left.is_none(), is_aborting);
        }
    }
}

#[tokio::test]
async fn cancelled_work_aborts_if_configured() {
    for is_aborting in [false, true] {
        let store = RecordingStore::new();
        let once = if is_aborting {
            aborting(&store)
        } else {
            executor(&store)
        };
        let (started, has_started) = oneshot::channel();
        let work = async move || -> Result<u32, OutOfStock> {
            started.send(()).unwrap();
            std::future::pending().await
        };
        tokio::select! {
            _ = once.execute_once("k", None, None, work) => panic!("the work never finishes"),
            _ = has_started => {}
        }
        // A background task sends the ABORT.
        tokio::time::timeout(Duration::from_secs(10), async {
            while is_aborting && store.memory.inspect(b"test:k").is_some() {
                tokio::task::yield_now().await;
            }
        })
        .await
        .expect("ABORT removes the record");
        let names = if is_aborting {
            vec!["begin", "abort"]
        } else {
            vec!["begin"]
        };
        assert_eq!(store.take_names(), names);
        assert_eq!(store.memory.inspect(b"test:k").is_none(), is_aborting);
    }
}

/// The work has taken effect, so ABORT could allow a second run.
#[tokio::test]
async fn cancelling_during_complete_does_not_abort() {
    let store = RecordingStore::new();
    store.fail_next("complete", Fault::Hangs);
    let once = aborting(&store);
    let call = once.execute_once("k", None, None, succeed);
    assert!(
        tokio::time::timeout(Duration::from_millis(20), call)
            .await
            .is_err()
    );
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(store.take_names(), ["begin", "complete"]);
    assert_eq!(store.memory.inspect(b"test:k").unwrap().state, State::Pending);
}

#[tokio::test]
async fn cancelling_during_begin_does_not_abort() {
    let store = RecordingStore::new();
    store.fail_next("begin", Fault::Hangs);
    let once = aborting(&store);
    let call = once.execute_once("k", None, None, never_run);
    assert!(
        tokio::time::timeout(Duration::from_millis(20), call)
            .await
            .is_err()
    );
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!(store.take_names(), ["begin"]);
}

#[tokio::test]
async fn a_failed_begin_skips_the_work_and_is_not_retried() {
    let kinds = [
        ErrorKind::WrongType,
        ErrorKind::NotWritable,
        ErrorKind::NoSpace,
        ErrorKind::NoReplicas,
        ErrorKind::Unsupported,
        ErrorKind::Denied,
    ];
    let faults = kinds
        .map(|kind| (Fault::Refused(kind), kind, false))
        .into_iter()
        .chain([
            (Fault::ReplyLost, ErrorKind::Connection, true),
            (Fault::CommandLost, ErrorKind::Connection, true),
        ]);
    for (fault, kind, may_have_run) in faults {
        let store = RecordingStore::new();
        store.fail_next("begin", fault);
        let failed: Call<u32> = aborting(&store).execute_once("k", None, None, never_run).await;
        let Err(ExecuteError::Begin(error)) = failed else {
            panic!("{fault:?}: {failed:?}");
        };
        assert_eq!(
            (error.kind(), error.may_have_run()),
            (kind, may_have_run),
            "{fault:?}"
        );
        assert_eq!(store.take_names(), ["begin"]);
    }
}

/// A later BEGIN shows whether the value was stored.
#[tokio::test]
async fn a_failed_complete_returns_the_value_without_retry_or_abort() {
    for (fault, later) in [
        (Fault::ReplyLost, Outcome::Replayed { value: 42 }),
        (Fault::CommandLost, Outcome::Pending),
        (Fault::Refused(ErrorKind::NoSpace), Outcome::Pending),
        (Fault::Refused(ErrorKind::NotWritable), Outcome::Pending),
    ] {
        let store = RecordingStore::new();
        store.fail_next("complete", fault);
        let once = aborting(&store);
        let failed: Call<u32> = once.execute_once("k", None, None, succeed).await;
        let Err(ExecuteError::Complete { value: 42, error }) = &failed else {
            panic!("{fault:?}: {failed:?}");
        };
        assert_eq!(
            error.may_have_run(),
            matches!(fault, Fault::ReplyLost | Fault::CommandLost)
        );
        assert_eq!(failed.unwrap_err().into_value(), Some(42));
        assert_eq!(store.take_names(), ["begin", "complete"]);
        let again: Call<u32> = once.execute_once("k", None, None, never_run).await;
        assert_eq!(again.unwrap(), later, "{fault:?}");
    }
}

#[tokio::test]
async fn an_oversized_value_is_returned_in_the_error() {
    let store = RecordingStore::new();
    let once = aborting(&store);
    // The JSON quotes make this two bytes too long.
    let large = "x".repeat(idem_client::RESULT_BYTES);
    let run = || async { Ok::<_, OutOfStock>(large.clone()) };
    let failed = once.execute_once("k", None, None, run).await;
    let Err(ExecuteError::Unstorable { value, error }) = failed else {
        panic!("{failed:?}");
    };
    assert!(value == large && error.to_string().contains("4194304"), "{error}");
    assert_eq!(store.take_names(), ["begin"], "no COMPLETE, no ABORT");
    let again: Call<String> = once.execute_once("k", None, None, run).await;
    assert_eq!(again.unwrap(), Outcome::Pending);
}
