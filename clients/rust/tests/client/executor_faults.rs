//! The executor with failing work, failing commands, lost replies and cancelled calls.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use idem_client::{ErrorKind, ExecuteError, Outcome, Store};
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
        once.idle().await;
        let is_repeated = !matches!(fault, Fault::Refused(ErrorKind::Unsupported));
        assert_eq!(
            store.take_names()[1..],
            ["abort"].repeat(1 + usize::from(is_repeated))
        );
        assert_eq!(
            store.memory.inspect(format!("test:{key}").as_bytes()).is_none(),
            is_repeated
        );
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
        once.idle().await;
        let names = if is_aborting {
            vec!["begin", "abort"]
        } else {
            vec!["begin"]
        };
        assert_eq!(store.take_names(), names);
        assert_eq!(store.memory.inspect(b"test:k").is_none(), is_aborting);
    }
}

#[tokio::test(start_paused = true)]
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
        let once = aborting(&store);
        let failed: Call<u32> = once.execute_once("k", None, None, never_run).await;
        let Err(ExecuteError::Begin(error)) = failed else {
            panic!("{fault:?}: {failed:?}");
        };
        assert_eq!(
            (error.kind(), error.may_have_run()),
            (kind, may_have_run),
            "{fault:?}"
        );
        once.idle().await;
        let aborts = match fault {
            Fault::ReplyLost => 1,
            Fault::CommandLost => 4,
            _ => 0,
        };
        assert_eq!(store.take_names()[1..], ["abort"].repeat(aborts));
        assert_eq!(store.memory.inspect(b"test:k"), None);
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
    once.idle().await;
    assert_eq!(store.take_names(), ["begin"], "no COMPLETE, no ABORT");
    let again: Call<String> = once.execute_once("k", None, None, run).await;
    assert_eq!(again.unwrap(), Outcome::Pending);
}
