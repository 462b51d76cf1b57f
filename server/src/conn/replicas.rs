//! Replies that wait for replicas: `WAIT`, `WAITAOF`, `CLIENT DURABILITY`, and reads on a cluster's primary.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use idem_protocol::Lsn;
use idem_protocol::resp::encode::Reply;

use crate::clients::Quorum;
use crate::commands::Wait;
use crate::core::Core;
use crate::clients::OutputBuffer;
use crate::replication::Replication;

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
    wait: Wait,
    lsn: Lsn,
    deadline: Option<Instant>,
    needs_sync: bool,
}

/// The waits of one connection.
#[derive(Debug, Default)]
pub(super) struct ReplicaWaits {
    holds: VecDeque<Hold>,
    /// Output positions, and the heartbeat round that the replies from there on wait for. Both increase.
    rounds: VecDeque<(u64, u64)>,
    command: Option<Blocked>,
    abandon_at: Option<Instant>,
}

impl ReplicaWaits {
    pub(super) fn is_empty(&self) -> bool {
        self.holds.is_empty() && self.command.is_none() && self.rounds.is_empty()
    }

    /// Whether a WAIT or WAITAOF blocks the next command.
    pub(super) fn blocks(&self) -> bool {
        self.command.is_some()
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
            // The failover timeout already bounds the wait for a round.
            .chain(
                self.abandon_at
                    .filter(|_| self.blocks() || !self.holds.is_empty()),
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
            (last.lsn, last.replicas) = (last.lsn.max(lsn), last.replicas.max(quorum.replicas));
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

    /// Holds the reply at `position`, and all later ones, until the members confirm `round`. Returns true for a new round.
    pub(super) fn hold_for_round(&mut self, position: u64, round: u64) -> bool {
        let is_new = round > self.newest_round();
        if is_new {
            self.rounds.push_back((position, round));
        }
        is_new
    }

    /// The highest round that a reply waits for, or 0.
    pub(super) fn newest_round(&self) -> u64 {
        self.rounds.back().map_or(0, |(_, round)| *round)
    }

    /// Lifts the holds that the replicas have satisfied. Call it before every send.
    pub(super) fn release(&mut self, replication: &Replication, output: &mut OutputBuffer) {
        while self
            .holds
            .pop_front_if(|hold| replication.members.count_durable(hold.lsn) >= hold.replicas)
            .is_some()
        {}
        let confirmed = replication
            .cluster
            .as_ref()
            .map_or(0, |cluster| cluster.confirmed_round);
        while self
            .rounds
            .pop_front_if(|(_, round)| *round <= confirmed)
            .is_some()
        {}
        let positions = [
            self.holds.front().map(|hold| hold.position),
            self.rounds.front().map(|(position, _)| *position),
        ];
        output.hold_from(positions.into_iter().flatten().min());
    }

    /// Whether a held reply can no longer be sent. The connection must close, because the command's outcome is unknown.
    pub(super) fn has_failed(&self, is_replica: bool) -> bool {
        (is_replica && !self.holds.is_empty()) || (!self.is_empty() && has_passed(self.failure_deadline()))
    }

    /// Begins a WAIT or WAITAOF for the log up to `lsn`.
    pub(super) fn block(&mut self, wait: Wait, lsn: Lsn) {
        self.command = Some(Blocked {
            wait,
            lsn,
            deadline: deadline(wait.quorum),
            needs_sync: wait.local == Some(true),
        });
    }

    /// Returns the reply of the blocked command once its wait is over.
    pub(super) fn unblock<'a>(&mut self, core: &Core) -> Option<Reply<'a>> {
        let command = self.command.as_mut()?;
        let (is_met, mut reply) =
            command
                .wait
                .check(command.lsn, &core.node, &core.state.replication.members);
        if core.node.is_replica() {
            reply = Reply::error(
                "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
            );
        } else if !is_met && !core.stopping && !has_passed(command.deadline) {
            // With `appendfsync no`, the log is synced only on request.
            if core.node.written() >= command.lsn && std::mem::take(&mut command.needs_sync) {
                core.commit.sync();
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
