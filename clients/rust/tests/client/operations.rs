//! Steps with futures and tasks. The conformance suite has the rules that all languages share.

use std::future::pending;

use futures_util::FutureExt;
use idem_client::{IdempotentExecutor, MemoryStore, Outcome, StepError};
use tokio::sync::{Barrier, oneshot};

use crate::executor::{OutOfStock, never_run, succeed};

fn executor() -> IdempotentExecutor<MemoryStore> {
    IdempotentExecutor::builder(MemoryStore::new(), "p:")
        .build()
        .unwrap()
}

async fn is_pending(once: &IdempotentExecutor<MemoryStore>) -> bool {
    matches!(
        once.execute_once("k", None, None, never_run).await,
        Ok(Outcome::Pending)
    )
}

#[tokio::test]
async fn steps_run_side_by_side_and_the_work_can_drop_one() {
    let (once, both) = (executor(), Barrier::new(2));
    let meet = async || Ok::<_, OutOfStock>(both.wait().await.is_leader());
    let call = once.run_operation("k", None, None, async |op| {
        assert!(
            op.step("dropped", pending::<Result<(), OutOfStock>>)
                .now_or_never()
                .is_none()
        );
        let (first, second) = tokio::try_join!(op.step("a", meet), op.step("b", meet))?;
        Ok(first != second)
    });
    assert!(call.await.unwrap());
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
