//! Reads result files for a waiting command or for a move.
//!
//! The command thread must not wait for the disk. A command that needs a result from a file therefore does not run, and the
//! engine lists the reads that it wants. A task performs them on the reader threads, and the engine then decides the command
//! again. The data can have changed meanwhile, so this module only delivers answers, and the engine judges them.
//!
//! A read that meets damage reports it to the store, which may get the file from another node. During the file's first repair,
//! the read waits and then tries once more, so that the client sees a delay and no error. The wait is bounded, and the
//! second answer is delivered as it is. An [early read](ahead) drops a faulty answer, so its command takes this path itself.
//!
//! `client-buffers-total` cannot see an answer before the command thread takes it. A large answer therefore occupies its reader
//! until then, and the number of readers bounds that memory.

use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_protocol::results::{Answer, Budget, Read};
use idem_results::Fault;
use idem_store::Event as StoreEvent;
use tokio::sync::oneshot;

use super::shared::Shared;
use crate::clients::{Client, Wait};
use crate::results::{READS_PER_TURN, spawn_read};

/// The client libraries give up after 2.5 s.
const REPAIR_WAIT_MAX: Duration = Duration::from_secs(2);
const REPAIR_POLL_EVERY: Duration = Duration::from_millis(10);

/// A larger answer occupies its reader until the command thread takes it.
const UNTAKEN_BYTES_MAX: usize = 16 << 10;

/// Performs the reads that the client's next command needs, and then ends its [`Wait::Load`].
pub(crate) async fn for_client(shared: Rc<Shared>, client: Rc<Client>) {
    let wanted = || client.session.borrow_mut().loads.take_wanted(READS_PER_TURN);
    // A client that is gone waits for nothing.
    while let Some((reads, budget)) = wanted().filter(|_| client.waits_for(Wait::Load)) {
        let (answers, budget) = read(&shared, reads, budget).await;
        client.session.borrow_mut().loads.deliver(answers, budget);
    }
    shared
        .core
        .borrow_mut()
        .state
        .clients
        .end_wait(Wait::Load, &client);
}

/// Performs a read that a later command may need. Returns `None` after a fault.
pub(crate) async fn ahead(shared: &Shared, read: Read) -> Option<(Read, Answer)> {
    let began = Instant::now();
    let (mut answers, _, faults) = attempt(shared, vec![read], Budget::UNLIMITED).await;
    if !faults.is_empty() {
        return None;
    }
    count(shared, &answers, began);
    answers.pop()
}

/// Performs the reads that the next step of a move needs.
pub(super) async fn for_move(shared: &Shared) {
    let core = || shared.core.borrow_mut();
    let wanted = || core().node.move_loads().take_wanted(READS_PER_TURN);
    while let Some((reads, budget)) = wanted() {
        let (answers, budget) = read(shared, reads, budget).await;
        core().node.move_loads().deliver(answers, budget);
    }
}

/// Returns the answers and the rest of the budget.
async fn read(shared: &Shared, reads: Vec<Read>, budget: Budget) -> (Vec<(Read, Answer)>, Budget) {
    let began = Instant::now();
    let (mut answers, mut rest, faults) = attempt(shared, reads, budget).await;
    if !faults.is_empty() && await_repair(shared, faults, began + REPAIR_WAIT_MAX).await {
        (answers, rest, _) = attempt(
            shared,
            answers.into_iter().map(|(read, _)| read).collect(),
            budget,
        )
        .await;
    }
    count(shared, &answers, began);
    (answers, rest)
}

fn count(shared: &Shared, answers: &[(Read, Answer)], began: Instant) {
    let core = &mut *shared.core.borrow_mut();
    core.state
        .stats
        .count_result_reads(answers, core.node.catalog(), began.elapsed());
}

async fn attempt(
    shared: &Shared,
    reads: Vec<Read>,
    mut budget: Budget,
) -> (Vec<(Read, Answer)>, Budget, Vec<Fault>) {
    let index = shared.core.borrow().state.index.clone().expect("the log is open");
    let (report, job) = oneshot::channel();
    let (_taken, until_taken) = oneshot::channel::<()>();
    spawn_read(move || {
        // The read was cancelled while it waited for a reader.
        if report.is_closed() {
            return;
        }
        let before = budget;
        let mut faults = Vec::new();
        let answers = Vec::from_iter(
            reads
                .iter()
                .map(|read| index.read(read, &mut budget, &mut faults)),
        );
        let _ = report.send((reads.into_iter().zip(answers).collect(), budget, faults));
        if (before.value_bytes - budget.value_bytes) + (before.key_bytes - budget.key_bytes)
            > UNTAKEN_BYTES_MAX
        {
            let _ = until_taken.blocking_recv();
        }
    });
    job.await
        .expect("the pool never shuts down, and a panic ends the process")
}

/// Reports the faults, and waits while one of their files is in its first repair. Returns whether it has waited.
async fn await_repair(shared: &Shared, faults: Vec<Fault>, deadline: Instant) -> bool {
    {
        let mut core = shared.core.borrow_mut();
        faults
            .iter()
            .for_each(|fault| core.state.store.handle(StoreEvent::Fault(fault.clone())));
        core.serving().advance_store();
    }
    shared.wake_core();
    let is_met = |id| {
        faults
            .iter()
            .any(|fault| matches!(fault, Fault::File(file, _) if *file == id))
    };
    let is_repairing = || {
        shared
            .core
            .borrow()
            .state
            .store
            .newly_damaged_results()
            .any(is_met)
    };
    let has_to_wait = is_repairing();
    while is_repairing() && Instant::now() < deadline {
        tokio::time::sleep(REPAIR_POLL_EVERY).await;
    }
    has_to_wait
}
