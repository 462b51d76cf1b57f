//! Replies that wait for replicas: `WAIT`, `WAITAOF` and `CLIENT DURABILITY`.

use std::collections::VecDeque;
use std::time::Instant;

use idem_protocol::Lsn;
use idem_protocol::resp::encode::Reply;
use idem_replica::members::Members;

use crate::client_state::Quorum;
use crate::commands::Wait;
use crate::core::Core;
use crate::output_buffer::OutputBuffer;

/// The most holds per connection. Later replies share the last one, which may delay them but never releases one early.
const HOLDS_MAX: usize = 256;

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
    command: Option<Blocked>,
}

impl ReplicaWaits {
    pub(super) fn is_empty(&self) -> bool {
        self.holds.is_empty() && self.command.is_none()
    }

    /// Whether a WAIT or WAITAOF blocks the next command.
    pub(super) fn blocks(&self) -> bool {
        self.command.is_some()
    }

    /// The next timeout.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let hold = self.holds.front().and_then(|hold| hold.deadline);
        hold.into_iter()
            .chain(self.command.as_ref().and_then(|command| command.deadline))
            .min()
    }

    /// Holds the reply at `position`, and all later ones, until the quorum has `lsn`.
    pub(super) fn hold(&mut self, position: u64, lsn: Lsn, quorum: Quorum) {
        if let Some(last) = self.holds.get_mut(HOLDS_MAX - 1) {
            (last.lsn, last.replicas) = (last.lsn.max(lsn), last.replicas.max(quorum.replicas));
        } else {
            self.holds.push_back(Hold {
                position,
                lsn,
                replicas: quorum.replicas,
                deadline: deadline(quorum),
            });
        }
    }

    /// Lifts the holds that the replicas have satisfied. Call it before every send.
    pub(super) fn release(&mut self, members: &Members, output: &mut OutputBuffer) {
        while self
            .holds
            .pop_front_if(|hold| members.count_durable(hold.lsn) >= hold.replicas)
            .is_some()
        {}
        output.hold_from(self.holds.front().map(|hold| hold.position));
    }

    /// Whether a held reply can no longer be sent. The connection must close, because the command's outcome is unknown.
    pub(super) fn has_failed(&self, is_replica: bool) -> bool {
        self.holds
            .front()
            .is_some_and(|hold| is_replica || has_passed(hold.deadline))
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
