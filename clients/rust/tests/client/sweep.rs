//! A sweep of a `MemoryStore`, with injected faults and a paused clock. The conformance suite sweeps real servers.

use std::future::ready;
use std::time::Duration;

use idem_client::{
    AbandonedOperation, Error, ErrorKind, IdempotentExecutor, MemoryStore, Resolution, Store, SweepOutcome,
};
use tokio::time::{Instant, sleep};

use crate::executor::OutOfStock;
use crate::recording::{Fault, RecordingStore};

type Executor = IdempotentExecutor<RecordingStore>;

const HOLD: Duration = Duration::from_secs(60);

async fn fail(once: &Executor, key: &str, name: &str) {
    let call = once.call(key, None).name(name).note(format!("order {key}"));
    call.run_once(async || Err::<String, _>(OutOfStock))
        .await
        .unwrap_err();
}

/// An executor whose mails `a` and `b` are abandoned.
async fn with_abandoned_mails() -> (Executor, RecordingStore) {
    let started = Instant::now();
    let clock = move || started.elapsed().as_millis().try_into().unwrap();
    let store = RecordingStore::over(MemoryStore::with_clock(clock));
    let [once, other] = ["test:", "other:"].map(|prefix| {
        IdempotentExecutor::builder(store.clone(), prefix)
            .build()
            .unwrap()
    });
    fail(&once, "a", "mail").await;
    fail(&once, "b", "mail").await;
    fail(&once, "charge", "charge").await;
    fail(&other, "foreign", "mail").await;
    sleep(HOLD).await;
    fail(&once, "running", "mail").await;
    store.take_names();
    (once, store)
}

/// Completes each operation with its note, and returns the stored values.
async fn sweep(once: &Executor, name: &str) -> Result<Vec<String>, Error> {
    let resolver =
        |abandoned: AbandonedOperation| ready(Ok::<_, OutOfStock>(Resolution::Completed(abandoned.note)));
    let (mut sweep, mut values) = (once.sweep(name, resolver), Vec::new());
    loop {
        match sweep.next().await {
            Ok(Some(report)) => match report.outcome {
                SweepOutcome::Completed(value) => values.push(value),
                other => values.push(format!("{other:?}")),
            },
            Ok(None) => return Ok(values),
            Err(error) => {
                assert!(sweep.next().await.unwrap().is_none(), "an error ends the sweep");
                return Err(error);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_sweep_completes_the_abandoned_operations_of_its_name() {
    let (once, store) = with_abandoned_mails().await;
    assert_eq!(sweep(&once, "mail").await.unwrap(), ["order a", "order b"]);
    assert_eq!(
        store.take_names(),
        ["scan", "inspect", "complete", "inspect", "complete"]
    );
    let completed = store.memory.record(b"test:a").unwrap();
    assert_eq!((completed.name.len(), completed.note.len()), (0, 0));
    assert!(sweep(&once, "mail").await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn only_a_lasting_failure_of_the_store_ends_a_sweep() {
    for (command, patience_s) in [("scan", 15), ("inspect", 15), ("complete", 30)] {
        let (once, store) = with_abandoned_mails().await;
        store.fail_next(command, Fault::CommandLost);
        assert_eq!(
            sweep(&once, "mail").await.unwrap(),
            ["order a", "order b"],
            "{command}"
        );

        store.fail_all(command, Fault::CommandLost);
        let started = Instant::now();
        let error = sweep(&once, "charge").await.unwrap_err();
        assert_eq!(
            (error.kind(), started.elapsed().as_secs()),
            (ErrorKind::Connection, patience_s)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_result_fails_only_its_operation() {
    let (once, store) = with_abandoned_mails().await;
    store.fail_next("complete", Fault::Refused(ErrorKind::Denied));
    let values = sweep(&once, "mail").await.unwrap();
    assert!(
        values[0].contains("unstorable") && values[1] == "order b",
        "{values:?}"
    );
}

/// The page shows an ended hold, as a former primary would that has missed the renewals.
#[tokio::test(start_paused = true)]
async fn the_resolver_is_not_asked_about_a_renewed_hold() {
    let (once, store) = with_abandoned_mails().await;
    let mut sweep = once.sweep("mail", async |_| Ok::<_, OutOfStock>(Resolution::<u32>::Unknown));
    assert_eq!(sweep.next().await.unwrap().unwrap().key, b"a");
    let owner = store.memory.record(b"test:b").unwrap().owner;
    store.memory.clear();
    let renewed = store.begin(b"test:b", b"-", &owner, HOLD, Some(HOLD).into());
    drop(renewed.await.unwrap());
    assert!(sweep.next().await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_long_name_sends_nothing() {
    let (once, store) = with_abandoned_mails().await;
    let error = sweep(&once, &"n".repeat(257)).await.unwrap_err();
    assert!(error.kind() == ErrorKind::InvalidArgument && error.to_string().contains("256"));
    assert!(store.take_names().is_empty());
}
