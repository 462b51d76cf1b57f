//! `retry_for` and `wait`, with injected faults and a paused clock, and against the vectors of all three packages.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::FutureExt;
use idem_client::{CallError, ErrorKind, ExecutorBuilder, Failure, IdempotentExecutor, Outcome, Store};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::confirming::deliver_late_begin;
use crate::executor::{OutOfStock, never_run};
use crate::recording::{Fault, RecordingStore};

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
async fn a_call_retries_by_default() {
    let store = RecordingStore::new();
    store.fail_all("begin", Fault::Refused(ErrorKind::NotWritable));
    let once = IdempotentExecutor::builder(store.clone(), "test:")
        .build()
        .unwrap();
    once.call("k", None).run_once(never_run).await.unwrap_err();
    check_pauses(&store, "/retry/pauses_ms", vectors("/defaults/retry_for_ms"));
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
        if let Ok(Err(CallError {
            failure: Failure::Invalid(error) | Failure::Store(error) | Failure::Unconfirmed { error, .. },
            ..
        })) = timeout(patience, once.call("k", None).run_once(work)).await
        {
            assert!(error.may_have_run(), "{ending}");
        }
        sleep(9 * SECOND).await;
        deliver_late_begin(&store).await;
        once.idle().await;
        assert_eq!(store.memory.record(b"test:k"), None, "{ending}");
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
        let outcome = once.call("k", None).execute_once(never_run).await.unwrap();
        assert!(matches!(outcome, Outcome::Pending { .. }), "{outcome:?}");
        check_pauses(
            &store,
            "/wait/pauses_ms",
            wait_ms.map_or(vectors("/defaults/wait_ms"), u128::from),
        );
        assert_eq!(owners(&store), store.commands().len());
        store.take_names();
        assert_eq!(
            once.call("k", "other").execute_once(never_run).await.unwrap(),
            Outcome::Conflict
        );
        assert_eq!(store.take_names(), ["begin"]);
    }
}
