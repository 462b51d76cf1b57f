//! openraft's log store and state machine, on the image in memory.
//!
//! Each write stores the whole image atomically, on another thread. Only votes, entries and received snapshots wait for
//! it. A truncation, a purge or a local snapshot becomes durable with the next write.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::io;
use std::ops::RangeBounds;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use idem_protocol::NodeId;
use openraft::storage::{LogFlushed, RaftLogStorage, RaftStateMachine};
use openraft::{
    Entry, LogId, LogState, RaftLogReader, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StorageError,
    StoredMembership, Vote,
};
use tokio::sync::Notify;

use crate::convert::Types;
use crate::image::{Image, RaftImage};
use crate::log::Endpoint;
use crate::mailbox::Mailbox;
use crate::state::State;

/// A write counts as stalled after three times the duration of the previous write, within these limits.
const STALL_MIN: Duration = Duration::from_secs(1);
const STALL_MAX: Duration = Duration::from_secs(10);

/// Blocks until the image is durable.
pub(crate) type WriteImage = Arc<dyn Fn(&Image) -> io::Result<()> + Send + Sync>;

type Stored<T> = Result<T, StorageError<NodeId>>;

#[derive(Clone)]
pub(crate) struct Store(Rc<Shared>);

struct Shared {
    image: RefCell<Image>,
    /// The state machine. It restarts from the snapshot.
    machine: RefCell<State>,
    /// The number of requested writes, and the number of those that are durable.
    requested: Cell<u64>,
    durable: Cell<u64>,
    stalled_at: Cell<Option<Instant>>,
    on_request: Notify,
    on_durable: Notify,
    mailbox: Arc<Mailbox>,
}

impl Store {
    /// `image` must be durable.
    pub(crate) fn new(image: Image, mailbox: Arc<Mailbox>) -> Store {
        Store(Rc::new(Shared {
            machine: RefCell::new(
                image
                    .raft
                    .as_ref()
                    .map(|raft| raft.snapshot.clone())
                    .unwrap_or_default(),
            ),
            image: RefCell::new(image),
            requested: Cell::new(0),
            durable: Cell::new(0),
            stalled_at: Cell::new(None),
            on_request: Notify::new(),
            on_durable: Notify::new(),
            mailbox,
        }))
    }

    /// Performs the requested writes. Returns only after a failure.
    pub(crate) async fn write_forever(&self, write: WriteImage) -> io::Error {
        let mut previous = Duration::ZERO;
        loop {
            while self.is_durable() {
                self.0.on_request.notified().await;
            }
            let (began, requested) = (Instant::now(), self.0.requested.get());
            self.0
                .stalled_at
                .set(Some(began + (3 * previous).clamp(STALL_MIN, STALL_MAX)));
            let (write, image) = (write.clone(), self.image().clone());
            let written = tokio::task::spawn_blocking(move || write(&image)).await;
            if let Err(error) = written.unwrap_or_else(|error| Err(error.into())) {
                return error;
            }
            previous = began.elapsed();
            self.0.stalled_at.set(None);
            self.0.durable.set(requested);
            self.0.on_durable.notify_waiters();
            self.0.mailbox.wake.notify_one();
        }
    }

    fn request_write(&self) {
        self.0.requested.update(|count| count + 1);
        self.0.on_request.notify_one();
        self.0.mailbox.wake.notify_one();
    }

    /// Waits for the writes that were requested so far.
    pub(crate) async fn flush(&self) {
        let requested = self.0.requested.get();
        while self.0.durable.get() < requested {
            self.0.on_durable.notified().await;
        }
    }

    async fn sync(&self) {
        self.request_write();
        self.flush().await;
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.0.durable == self.0.requested
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.0.stalled_at.get().is_some_and(|at| at <= Instant::now())
    }

    pub(crate) fn image(&self) -> Ref<'_, Image> {
        self.0.image.borrow()
    }

    pub(crate) fn raft(&self) -> Ref<'_, RaftImage> {
        Ref::map(self.image(), |image| {
            image.raft.as_ref().expect("Raft runs only in a cluster")
        })
    }

    fn raft_mut(&self) -> RefMut<'_, RaftImage> {
        RefMut::map(self.0.image.borrow_mut(), |image| {
            image.raft.as_mut().expect("Raft runs only in a cluster")
        })
    }

    pub(crate) fn set_plan(&self, plan: State) {
        self.0.image.borrow_mut().plan = Some(plan);
        self.request_write();
    }

    pub(crate) fn enter(&self, state: State) {
        self.0.machine.replace(state.clone());
        self.0.image.borrow_mut().enter(state);
        self.request_write();
    }

    /// Takes a committed state, if it belongs to this cluster and is newer than the known one.
    pub(crate) fn learn(&self, state: &State) {
        let id = self.image().node;
        let mut raft = self.raft_mut();
        if state.incarnation != raft.known.incarnation || state.applied.index <= raft.known.applied.index {
            return;
        }
        if state.register != raft.known.register || state.nodes != raft.known.nodes {
            self.request_write();
        }
        raft.was_voter |= state.is_voter(id);
        raft.known = state.clone();
    }
}

impl RaftLogReader<Types> for Store {
    async fn try_get_log_entries<R: RangeBounds<u64>>(&mut self, range: R) -> Stored<Vec<Entry<Types>>> {
        Ok(self
            .raft()
            .log
            .iter()
            .filter(|entry| range.contains(&entry.log_id.index))
            .map(|entry| entry.clone().into())
            .collect())
    }
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Store;

    async fn get_log_state(&mut self) -> Stored<LogState<Types>> {
        let raft = self.raft();
        Ok(LogState {
            last_purged_log_id: Some(raft.purged.into()),
            last_log_id: Some(raft.last_log().into()),
        })
    }

    async fn get_log_reader(&mut self) -> Store {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<NodeId>) -> Stored<()> {
        let new = vote.leader_id.into();
        let old = std::mem::replace(&mut self.raft_mut().vote, new);
        if old != new {
            self.sync().await;
        }
        Ok(())
    }

    async fn read_vote(&mut self) -> Stored<Option<Vote<NodeId>>> {
        let vote = self.raft().vote;
        Ok(Some(Vote::new(vote.term, vote.node_id)))
    }

    async fn append<I: IntoIterator<Item = Entry<Types>>>(
        &mut self,
        entries: I,
        done: LogFlushed<Types>,
    ) -> Stored<()> {
        for entry in entries {
            let mut raft = self.raft_mut();
            assert_eq!(
                entry.log_id.index,
                raft.last_log().index + 1,
                "the Raft log has no gaps"
            );
            raft.log.push(entry.into());
        }
        self.sync().await;
        done.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, first: LogId<NodeId>) -> Stored<()> {
        self.raft_mut()
            .log
            .retain(|entry| entry.log_id.index < first.index);
        Ok(())
    }

    async fn purge(&mut self, last: LogId<NodeId>) -> Stored<()> {
        self.raft_mut().purge(last.into());
        Ok(())
    }
}

impl RaftSnapshotBuilder<Types> for Store {
    async fn build_snapshot(&mut self) -> Stored<Snapshot<Types>> {
        let state = self.0.machine.borrow().clone();
        self.raft_mut().snapshot = state.clone();
        Ok(state.into())
    }
}

impl RaftStateMachine<Types> for Store {
    type SnapshotBuilder = Store;

    async fn applied_state(&mut self) -> Stored<(Option<LogId<NodeId>>, StoredMembership<NodeId, Endpoint>)> {
        let machine = self.0.machine.borrow();
        Ok((Some(machine.applied.into()), machine.nodes.clone().into()))
    }

    async fn apply<I: IntoIterator<Item = Entry<Types>>>(&mut self, entries: I) -> Stored<Vec<()>> {
        let (mut machine, mut replies) = (self.0.machine.borrow_mut(), Vec::new());
        for entry in entries {
            machine.apply(entry.into());
            self.learn(&machine);
            replies.push(());
        }
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> Store {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Stored<Box<State>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta<NodeId, Endpoint>,
        state: Box<State>,
    ) -> Stored<()> {
        self.learn(&state);
        self.raft_mut().snapshot = State::clone(&state);
        self.raft_mut().purge(state.applied);
        self.0.machine.replace(*state);
        self.sync().await;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Stored<Option<Snapshot<Types>>> {
        Ok(Some(self.raft().snapshot.clone().into()))
    }
}
