//! Replies that wait for other nodes, in addition to the barrier.
//!
//! The barrier is one lsn for all connections. Three waits do not fit into it:
//!
//! * Under `CLIENT DURABILITY`, a reply waits until the client's own number of replicas has synced its lsn.
//! * On a cluster's primary, a reply that reveals data without a record of its own could come from a primary that was
//!   already replaced. It waits for a *read index*: the members must confirm a heartbeat that was sent after the command.
//! * WAIT and WAITAOF block the connection, and make their reply when the wait ends.
//!
//! In the first two cases, the command has run, and its reply is already in the [`OutputBuffer`]. The connection notes the
//! reply's position, and goes on executing. Replies leave in order, so it suffices to hold the output from the lowest
//! position that still waits. [`ReplicaWaits::release`] computes that position, and must precede every send.
//!
//! A held reply cannot become an error, because its command has taken effect and may yet survive. After a timeout or a
//! demotion, the server therefore closes the connection, and the client must treat the outcome as unknown. A read index has
//! no timeout here: the role state machine drops its clients after the failover timeout.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use idem_cluster::role::RoleMachine;
use idem_protocol::Lsn;
use idem_protocol::resp::encode::Reply;

use crate::clients::{OutputBuffer, Quorum};
use crate::commands::check_wait;
use crate::core::{Core, WaitCommand};

/// The most holds per connection. Later replies share the last one, which may delay them but never releases one early.
const HOLDS_MAX: usize = 256;

/// The time that a client may still wait after it has closed its sending side. It has probably left, and it must not
/// occupy a connection until a replica returns.
const HALF_CLOSED_GRACE: Duration = Duration::from_secs(1);

/// Output that waits until `replicas` have synced `lsn`.
#[derive(Clone, Copy, Debug)]
struct Hold {
    position: u64,
    lsn: Lsn,
    replicas: usize,
    deadline: Option<Instant>,
}

/// A blocked WAIT or WAITAOF.
#[derive(Debug)]
struct Blocked {
    wait: WaitCommand,
    lsn: Lsn,
    deadline: Option<Instant>,
    needs_sync: bool,
}

/// The waits of one connection.
#[derive(Debug, Default)]
pub(super) struct ReplicaWaits {
    holds: VecDeque<Hold>,
    /// Output positions, and the read index that the replies from there on wait for. Both increase.
    read_indexes: VecDeque<(u64, u64)>,
    command: Option<Blocked>,
    abandon_at: Option<Instant>,
}

impl ReplicaWaits {
    pub(super) fn is_empty(&self) -> bool {
        self.holds.is_empty() && self.command.is_none() && self.read_indexes.is_empty()
    }

    /// The next timeout.
    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.is_empty() {
            return None;
        }
        let command = self.command.as_ref().and_then(|command| command.deadline);
        self.failure_deadline().into_iter().chain(command).min()
    }

    fn failure_deadline(&self) -> Option<Instant> {
        self.holds
            .iter()
            .filter_map(|hold| hold.deadline)
            .chain(
                self.abandon_at
                    .filter(|_| self.command.is_some() || !self.holds.is_empty()),
            )
            .min()
    }

    /// Limits all waits, because the client has closed its sending side.
    pub(super) fn note_eof(&mut self) {
        self.abandon_at
            .get_or_insert_with(|| Instant::now() + HALF_CLOSED_GRACE);
    }

    /// Holds the reply at `position`, and all later ones, until the quorum has `lsn`.
    pub(super) fn hold(&mut self, position: u64, lsn: Lsn, quorum: Quorum) {
        if let Some(last) = self.holds.get_mut(HOLDS_MAX - 1) {
            last.lsn = last.lsn.max(lsn);
            last.replicas = last.replicas.max(quorum.replicas);
            last.deadline = last.deadline.into_iter().chain(deadline(quorum)).min();
        } else {
            self.holds.push_back(Hold {
                position,
                lsn,
                replicas: quorum.replicas,
                deadline: deadline(quorum),
            });
        }
    }

    /// Holds the reply at `position`, and all later ones, until the members confirm `read_index`. Returns true for a new read index.
    pub(super) fn hold_for_read_index(&mut self, position: u64, read_index: u64) -> bool {
        let is_new = read_index > self.newest_read_index();
        if is_new {
            self.read_indexes.push_back((position, read_index));
        }
        is_new
    }

    /// The highest read index that a reply waits for, or 0.
    pub(super) fn newest_read_index(&self) -> u64 {
        self.read_indexes.back().map_or(0, |(_, read_index)| *read_index)
    }

    /// Lifts the holds that the replicas have satisfied.
    pub(super) fn release(&mut self, role: &RoleMachine, output: &mut OutputBuffer) {
        while self
            .holds
            .pop_front_if(|hold| role.count_durable(hold.lsn) >= hold.replicas)
            .is_some()
        {}
        let confirmed = role.confirmed_read_index();
        while self
            .read_indexes
            .pop_front_if(|(_, read_index)| *read_index <= confirmed)
            .is_some()
        {}
        let positions = [
            self.holds.front().map(|hold| hold.position),
            self.read_indexes.front().map(|(position, _)| *position),
        ];
        output.hold_from(positions.into_iter().flatten().min());
    }

    /// Whether a held reply can no longer be sent.
    pub(super) fn has_failed(&self, is_replica: bool) -> bool {
        (is_replica && !self.holds.is_empty()) || (!self.is_empty() && has_passed(self.failure_deadline()))
    }

    /// Begins a WAIT or WAITAOF for the log up to `lsn`.
    pub(super) fn block(&mut self, wait: WaitCommand, lsn: Lsn) {
        self.command = Some(Blocked {
            wait,
            lsn,
            deadline: deadline(wait.quorum),
            needs_sync: wait.local == Some(true),
        });
    }

    /// Returns the reply of the blocked command once its wait is over.
    pub(super) fn unblock<'a>(&mut self, core: &mut Core, is_stopping: bool) -> Option<Reply<'a>> {
        let command = self.command.as_mut()?;
        let (is_met, mut reply) = check_wait(command.wait, command.lsn, &core.node, &core.state.role);
        if core.node.is_replica() {
            reply = Reply::error(
                "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
            );
        } else if !is_met && !is_stopping && !has_passed(command.deadline) {
            if core.node.written() >= command.lsn && std::mem::take(&mut command.needs_sync) {
                core.serving().sync_to(command.lsn);
            }
            return None;
        }
        self.command = None;
        Some(reply)
    }
}

fn deadline(quorum: Quorum) -> Option<Instant> {
    Instant::now().checked_add(quorum.timeout?)
}

fn has_passed(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| Instant::now() >= deadline)
}
