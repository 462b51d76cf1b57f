//! Decides a shard's next Ownership record.
//!
//! The machine has no queue of events. Its caller reports the log and the other shards' records, and appends
//! [`Machine::next_record`] when it can. A lost, late or repeated hint therefore needs no special case.

mod requests;
mod steps;
mod transfer;

use std::collections::BTreeMap;
use std::sync::Arc;

use idem_protocol::shard::{Change, Layout, MoveId, MoveStep, Ownership, ShardId, ShardNode, Standing};
use idem_protocol::{Epoch, Lsn};

pub use self::requests::{Refusal, Request};
pub use self::transfer::{Stage, Transfer};

/// The shard's log, as this node has it.
#[derive(Clone, Copy, Debug)]
pub struct ShardLog<'a> {
    /// The newest record.
    pub record: Option<&'a Arc<Ownership>>,
    /// This node's epoch, if it is the primary.
    pub epoch: Option<Epoch>,
    /// The end of the log.
    pub appended: Lsn,
    /// The barrier.
    pub committed: Lsn,
}

/// The facts about the shard that its records do not contain.
#[derive(Clone, Copy, Debug, Default)]
pub struct Facts<'a> {
    /// The shard's id.
    pub shard: ShardId,
    /// Its data nodes, or none if they are not known yet.
    pub nodes: &'a [ShardNode],
    /// The end of the log.
    pub appended: Lsn,
    /// Database 0 has keys.
    pub has_keys: bool,
    /// Another database has keys.
    pub has_other_databases: bool,
    /// The slots of the open move have keys.
    pub move_has_keys: bool,
}

/// A node's time as the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Lead {
    epoch: Epoch,
    /// The barrier at which the newest record counts as committed.
    commits_at: Lsn,
}

/// One node's state. A restart begins with the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Machine {
    /// The newest record in this node's log.
    record: Option<Arc<Ownership>>,
    /// The newest announced record of each shard.
    heard: BTreeMap<ShardId, Arc<Ownership>>,
    /// Present on a primary.
    lead: Option<Lead>,
    announced: Option<Arc<Ownership>>,
    transfer: Option<Transfer>,
}

impl Machine {
    /// Takes the log's state. Call it after each change of the role, of the record and of the barrier. Returns whether
    /// the role or the record is new.
    pub fn observe(&mut self, log: ShardLog<'_>) -> bool {
        let is_new_role = self.lead.map(|lead| lead.epoch) != log.epoch;
        let is_new = is_new_role || self.record.as_ref().map(|own| own.lsn) != log.record.map(|new| new.lsn);
        if is_new {
            self.record = log.record.cloned();
            // An inherited record is committed only with the EpochStart. Until then, a failover can still remove it.
            self.lead = log.epoch.map(|epoch| Lead {
                epoch,
                commits_at: log.appended,
            });
        }
        if is_new_role || !self.is_transfer_open() {
            self.transfer = None;
        }
        if self.lead.is_some_and(|lead| log.committed >= lead.commits_at) {
            self.announced.clone_from(&self.record);
        }
        is_new
    }

    fn is_transfer_open(&self) -> bool {
        let Some((transfer, record)) = self.transfer.zip(self.record.as_ref()) else {
            return false;
        };
        let step = match transfer.stage {
            Stage::Opening | Stage::Sending | Stage::Paused => MoveStep::Moving,
            Stage::Offered if record.open.is_none() => return true,
            Stage::Offered | Stage::Receiving | Stage::Complete => MoveStep::Importing,
        };
        steps::step_in(record, transfer.partner, transfer.id) == Some(step)
    }

    /// Takes a record that another node has announced. Returns whether it is news.
    pub fn hear(&mut self, record: &Arc<Ownership>) -> bool {
        let is_newer = self
            .heard
            .get(&record.shard)
            .is_none_or(|old| old.lsn < record.lsn);
        if is_newer {
            self.heard.insert(record.shard, Arc::clone(record));
        }
        is_newer
    }

    /// Whether this node is the primary.
    pub fn is_primary(&self) -> bool {
        self.lead.is_some()
    }

    /// The newest record in this node's log.
    pub fn record(&self) -> Option<&Arc<Ownership>> {
        self.record.as_ref()
    }

    /// The record for this node's hints.
    pub fn announced(&self) -> Option<&Arc<Ownership>> {
        self.announced.as_ref()
    }

    /// Whether this primary has committed its newest record.
    pub fn is_committed(&self) -> bool {
        let lsn = |record: &Option<Arc<Ownership>>| record.as_ref().map(|record| record.lsn);
        self.is_primary() && lsn(&self.announced) == lsn(&self.record)
    }

    /// The running transfer.
    pub fn transfer(&self) -> Option<Transfer> {
        self.transfer
    }

    /// The log's record together with the hints. A node without a log, such as a witness, gets the layout of its `shard`.
    pub fn view(&self, shard: ShardId) -> Option<Ownership> {
        match &self.record {
            Some(record) => Some(self.learn(record, None)),
            None => {
                let layout = self.heard.get(&shard)?.layout.clone();
                Some(self.learn(&Ownership::new(shard, Change::Learned, layout), None))
            }
        }
    }

    /// Merges the hints and the operator's layout into `record`.
    fn learn(&self, record: &Ownership, given: Option<&Layout>) -> Ownership {
        let mut next = record.clone();
        if let Some(given) = given {
            next.layout.merge(given);
        }
        for heard in self.heard.values() {
            if matches!(
                next.layout.standing(heard.shard),
                Some(Standing::Active | Standing::Removed)
            ) {
                next.layout.merge(&heard.layout);
            }
        }
        next.owned = match next.layout.standing(next.shard) {
            Some(Standing::Replaced(_)) => Default::default(),
            _ => next
                .owned
                .without(&next.layout.slots.newer_than(&record.layout.slots)),
        };
        next
    }

    /// The record that a primary should append now.
    pub fn next_record(&self, facts: Facts<'_>) -> Option<Ownership> {
        if !self.is_primary() {
            return None;
        }
        self.successor(self.record.as_ref()?, None, facts)
    }

    /// `record` after the hints and one step of its move, if that changes anything.
    fn successor(&self, record: &Ownership, given: Option<&Layout>, facts: Facts<'_>) -> Option<Ownership> {
        let mut next = self.learn(record, given);
        if let Some(entry) = next.layout.shards.get_mut(&next.shard)
            && !facts.nodes.is_empty()
            && entry.nodes != facts.nodes
        {
            entry.nodes = facts.nodes.to_vec();
            entry.nodes_version = entry.nodes_version.saturating_add(1);
        }
        let change = steps::take_step(&mut next, &self.heard, self.transfer, facts.move_has_keys);
        let may_gain_slots = matches!(change, Some(Change::Owned | Change::Reclaimed));
        assert!(
            may_gain_slots || next.owned.without(&record.owned).is_empty(),
            "a hint gives no slot"
        );
        (next != *record).then(|| Ownership {
            lsn: facts.appended,
            change: change.unwrap_or(Change::Learned),
            ..next
        })
    }

    /// A source has opened a link for the move `id`.
    ///
    /// # Errors
    /// The reason for the source.
    pub fn offer(&mut self, source: ShardId, id: MoveId) -> Result<(), &'static str> {
        let record = self.record.as_ref().filter(|_| self.is_primary());
        let record = record.ok_or("the target is not the primary of a shard")?;
        if record.layout.standing(record.shard) != Some(Standing::Active) || record.restored_from.is_some() {
            return Err("the target is removed, or waits for its adoption");
        } else if record.open.is_some() || self.transfer.is_some() {
            return Err("the target takes part in another move");
        }
        self.transfer = Some(Transfer {
            partner: source,
            id,
            stage: Stage::Offered,
        });
        Ok(())
    }

    /// Advances the transfer of the move `id` from the stage `from`. Returns false if this node is not at that stage.
    ///
    /// * `Opening` ends only when `Moving` is committed. The caller then opens the link.
    /// * After `Sending`, the caller runs no command for the slots. It sends `End` after the last change.
    /// * `Offered` ends only when the log has `Importing`. The caller must have removed all keys of the slots.
    /// * After `Receiving`, the log has every key.
    pub fn finish_stage(&mut self, id: MoveId, from: Stage) -> bool {
        let has_move = self.record.as_ref().is_some_and(|record| record.open.is_some());
        let announced = self.announced.as_ref().and_then(|record| record.open.as_ref());
        let is_announced = announced.is_some_and(|open| open.id == id && open.step == MoveStep::Moving);
        let Some(transfer) = &mut self.transfer else {
            return false;
        };
        if !has_move || transfer.id != id || transfer.stage != from {
            return false;
        }
        transfer.stage = match from {
            Stage::Opening if is_announced => Stage::Sending,
            Stage::Sending => Stage::Paused,
            Stage::Offered => Stage::Receiving,
            Stage::Receiving => Stage::Complete,
            Stage::Opening | Stage::Paused | Stage::Complete => return false,
        };
        true
    }

    /// Ends the transfer after a failure. A source then cancels the move, and a target waits for that.
    pub fn abandon_transfer(&mut self) {
        self.transfer = None;
    }
}
