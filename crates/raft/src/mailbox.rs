//! The inputs from the server's threads.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use idem_cluster::register::{NodeStatus, Register, VoterChange};
use idem_transport::Stream;
use tokio::sync::Notify;

use crate::{Done, Event};

#[derive(Default)]
pub(crate) struct Mailbox {
    orders: Mutex<Orders>,
    status: Mutex<Option<(NodeStatus, Instant)>>,
    /// Makes the Raft thread run one step.
    pub wake: Notify,
}

/// The calls since the last step.
#[derive(Default)]
pub(crate) struct Orders {
    pub subscriber: Option<Box<dyn Fn(Event) + Send>>,
    pub connections: Vec<(Stream, Vec<u8>)>,
    pub proposal: Option<Register>,
    pub changes: Vec<(VoterChange, Done)>,
    pub must_close_links: bool,
    pub must_stop: bool,
}

impl Mailbox {
    pub(crate) fn post(&self, change: impl FnOnce(&mut Orders)) {
        change(&mut self.orders.lock().unwrap_or_else(PoisonError::into_inner));
        self.wake.notify_one();
    }

    pub(crate) fn take(&self) -> Orders {
        std::mem::take(&mut self.orders.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The last published status and its time.
    pub(crate) fn status(&self) -> MutexGuard<'_, Option<(NodeStatus, Instant)>> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
