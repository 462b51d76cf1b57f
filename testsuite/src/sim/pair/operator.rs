//! The operator, who reacts late, sends REPLICAOF at will, and otherwise follows the rules of `idemctl status`.

use idem_cluster::role::LinkState;
use idem_protocol::HistoryEntry;
use idem_protocol::control::Role;

use super::Pair;
use crate::sim::node::Process;
use crate::sim::rule::PairRule;

/// Long enough for a reverted primary to pass the replica's end, and for its retention to pass it too.
const NOTICE_MS_MAX: u64 = 8000;

impl Pair<'_, '_> {
    /// Sends a due command, or reads the state of both servers.
    pub(super) fn operate(&mut self) -> Result<(), String> {
        if !self.commands.is_empty() {
            return self.send_command();
        }
        if self.joining.second.is_some() {
            return self.retire_a_replica();
        }
        let (Some(primary), Some(replica)) = (self.process(self.primary), self.process(self.replica)) else {
            return Ok(());
        };
        let upstream = replica.role.upstream().expect("the replica has a primary");
        if upstream.is_ahead() {
            // A primary that loses the record of its promotion writes another one, so each log has one that the other lacks.
            // Status then relies on its merge. The simulator has no merge, so its operator keeps the replica's log instead.
            let keeps_primary = was_promoted_after(primary, replica) && !was_promoted_after(replica, primary);
            self.handle_replica_ahead(keeps_primary);
            return Ok(());
        }
        // Under `auto`, the operator relies only on the replica's own consent to a promotion.
        self.is_protected |= match self.is_auto() {
            true => !replica.role.is_promotion_risky(),
            false => {
                upstream.state() == LinkState::Up
                    && primary.role.missing_replicas() == 0
                    && primary.role.replicas().any(|replica| !replica.is_copying)
            }
        };
        Ok(())
    }

    fn send_command(&mut self) -> Result<(), String> {
        let (at, index, primary) = self.commands[0];
        if self.env.now < at || self.process(index).is_none() {
            return Ok(());
        }
        self.commands.pop_front();
        self.env
            .note(format_args!("machine {index} gets REPLICAOF {primary:?}"));
        let process = self.machines[index].process.as_mut().expect("the machine runs");
        process
            .replica_of(&mut self.env, primary)
            .map_err(|error| error.to_string())
    }

    fn handle_replica_ahead(&mut self, keeps_primary: bool) {
        let (now, replica) = (self.env.now, self.replica);
        let Some(noticed_at) = self.noticed_at else {
            self.noticed_at = Some(now + self.env.rng.below(NOTICE_MS_MAX));
            self.is_protected = false;
            if self.env.rng.chance(30) {
                self.commands.push_back((now, replica, Some(self.primary)));
            }
            return;
        };
        if now < noticed_at {
            return;
        }
        self.noticed_at = None;
        if keeps_primary && !self.env.pair_lacks(PairRule::KeepPromotedLog) {
            self.coverage.old_primaries_ahead += 1;
            self.give_empty_disk(replica, Role::Replica);
        } else {
            self.coverage.replicas_ahead += 1;
            let returns = self.env.rng.chance(50);
            self.promote(returns);
        }
    }

    /// The old primary either `returns` with its directory and keeps its role for a while, or starts empty.
    pub(super) fn promote(&mut self, returns: bool) {
        let (old, now) = (self.primary, self.env.now);
        (self.primary, self.replica) = (self.replica, old);
        (self.is_protected, self.old_copy) = (false, None);
        self.lengths.clear();
        self.commands.push_back((now, self.primary, None));
        if returns {
            let later = now + self.env.rng.below(3000);
            self.commands.push_back((later, old, Some(self.primary)));
        } else {
            self.give_empty_disk(old, Role::Replica);
        }
    }
}

/// Whether the log of `server` has a promotion that the log of `other` lacks.
fn was_promoted_after(server: &Process, other: &Process) -> bool {
    let known = other.history();
    let is_new_promotion = |pair: &[HistoryEntry]| pair[0].node != pair[1].node && !known.contains(&pair[1]);
    server.history().windows(2).any(is_new_promotion)
}
