//! Steps with futures and tasks. The conformance suite has the rules that all languages share.

use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use idem_client::{IdempotentExecutor, MemoryStore, Outcome, StepError, Store, WorkError};
use idem_harness::nodes::Node;
use tokio::sync::{Barrier, oneshot};
use tokio::time::{sleep, timeout};

use crate::executor::{OutOfStock, never_run, succeed};
use crate::recording::{Fault, RecordingStore};
use crate::support::{options, patient, store_on};

const SECOND: Duration = Duration::from_secs(1);

fn resumable<S: Store>(store: S) -> IdempotentExecutor<S> {
    IdempotentExecutor::builder(store, "p:")
        .resumable(true)
        .build()
        .unwrap()
}

fn executor() -> IdempotentExecutor<MemoryStore> {
    resumable(MemoryStore::new())
}

async fn is_pending(once: &IdempotentExecutor<MemoryStore>) -> bool {
    matches!(
        once.execute_operation("k", None, None, async |_| Ok(7)).await,
        Ok(Outcome::Pending)
    )
}

#[tokio::test]
async fn steps_run_side_by_side() {
    let (once, both) = (executor(), Barrier::new(2));
    let meet = async || Ok::<_, OutOfStock>(both.wait().await.is_leader());
    let call = once.run_operation("k", None, None, async |op| {
        let (first, second) = tokio::try_join!(op.step("a", meet), op.step("b", meet))?;
        Ok(first != second)
    });
    assert!(call.await.unwrap());
}

#[tokio::test]
async fn a_thousand_steps_run_side_by_side() {
    const STEPS: usize = 1000;
    let server = Node::primary(options());
    let builder = IdempotentExecutor::builder(patient(store_on(&server)), "p:");
    let (once, all) = (
        builder.resumable(true).hold(30 * SECOND).build().unwrap(),
        Barrier::new(STEPS),
    );
    let meet = async || Ok::<_, OutOfStock>(all.wait().await.is_leader());
    let call = once.run_operation("k", None, None, async |op| {
        let names = Vec::from_iter((0..STEPS).map(|item| format!("item-{item}")));
        Ok(try_join_all(names.iter().map(|name| op.step(name, meet)))
            .await?
            .len())
    });
    assert_eq!(call.await.unwrap(), STEPS);
}

/// The first bank may have charged the card. The next attempt would ask it again, whatever the second bank has done.
#[tokio::test(start_paused = true)]
async fn a_dropped_step_ends_the_attempt() {
    let store = RecordingStore::new();
    let once = resumable(store.clone());
    let hang = pending::<Result<u32, OutOfStock>>;
    let fallback = once.run_operation("fallback", None, None, async |op| {
        assert!(timeout(SECOND, op.step("bank-a", hang)).await.is_err());
        Ok(op.step("bank-b", never_run).await?)
    });
    let message = fallback.await.unwrap_err().to_string();
    assert!(
        message.contains("`bank-a`") && message.contains("dropped"),
        "{message}"
    );

    let gives_up = once.run_operation("gives up", None, None, async |op| {
        Ok(timeout(SECOND, op.step("bank-a", hang)).await??)
    });
    let message = gives_up.await.unwrap_err().to_string();
    assert!(
        message.contains("`bank-a`") && message.contains("elapsed"),
        "{message}"
    );
    once.idle().await;
    assert_eq!(store.take_names(), ["begin"; 4]);
}

#[tokio::test(start_paused = true)]
async fn no_step_begins_while_a_failed_one_waits_for_its_abort() {
    let store = RecordingStore::new();
    store.fail_next("abort", Fault::Slow(2 * SECOND));
    let once = resumable(store.clone());
    let call = once.run_operation("k", None, None, async |op| {
        let unsent = op.step("a", async || Err::<u32, _>(WorkError::no_effect(OutOfStock)));
        let later = sleep(SECOND).then(|()| op.step("b", never_run));
        Ok(tokio::join!(unsent, later).1?)
    });
    assert_eq!(call.await.unwrap_err().kind(), "no_effect");
    assert_eq!(store.take_names(), ["begin", "begin", "abort"]);
}

#[tokio::test]
async fn work_that_returns_before_a_spawned_step_does_not_complete() {
    let (once, (began, has_begun)) = (executor(), oneshot::channel());
    let call = once.run_operation("k", None, None, async |op| {
        let hang = move || {
            began.send(()).unwrap();
            pending::<Result<(), OutOfStock>>()
        };
        tokio::spawn(async move { op.step("s", hang).await });
        Ok(has_begun.await?)
    });
    assert!(call.await.unwrap_err().to_string().contains("await its task"));
    assert!(is_pending(&once).await);
}

#[tokio::test]
async fn an_operation_ends_with_its_work() {
    let (once, mut kept) = (executor(), None);
    let call = once.run_operation("k", None, None, async |op| {
        kept = Some(op.clone());
        Ok(op.step("s", succeed).await?)
    });
    call.await.unwrap();
    let late = kept.unwrap().step("late", never_run).await;
    assert!(matches!(late, Err(StepError::AttemptEnded)));
}
