//! Decides where a slot's commands run, and lists the shards for clients.

use std::time::Duration;

use idem_protocol::shard::{MoveStep, ShardEntry, ShardId, SlotSet};

use super::{Cause, Copying, Effect, Outage, PAUSE_MAX, Shard};
use crate::directory::{NodeRow, ShardRow};

const NO_SLOTS: &str = "CLUSTERDOWN This shard belongs to no deployment yet; see `idemctl shards --help`";
const NO_PRIMARY: &str = "CLUSTERDOWN The slot's shard has no primary; the command was not executed";
const NOT_TAKEN: &str = "CLUSTERDOWN The slot's new shard has not taken it yet; the command was not executed";
const NO_OWNER: &str = "CLUSTERDOWN No shard serves the slot; `idemctl status` has the details";

/// The treatment of a command for one slot.
#[derive(Clone, Debug)]
pub enum Route {
    /// This node runs the command.
    Run,
    /// The command waits for [`Effect::ResumeClients`], for at most [`PAUSE_MAX`].
    Wait,
    /// The command gets `MOVED` with this node, which is never the answering node.
    Moved(Box<NodeRow>),
    /// The command gets this error.
    Down(&'static str),
}

impl Shard {
    /// Decides about a command for `slot`. A replica runs it only if it `is_replica_read`.
    #[inline]
    pub fn route(&self, slot: u16, is_replica_read: bool) -> Route {
        if self.open_slots.contains(slot) {
            Route::Run
        } else {
            self.route_elsewhere(slot, is_replica_read)
        }
    }

    fn route_elsewhere(&self, slot: u16, is_replica_read: bool) -> Route {
        let Some(view) = &self.view else {
            return Route::Down(NO_SLOTS);
        };
        let wait_or = |error| match self.outage {
            Some(outage) if !outage.is_long => Route::Wait,
            _ => Route::Down(error),
        };
        let owner = view.layout.slots.get(slot).owner;
        let is_owned = view.owned.contains(slot);
        if owner == view.shard && self.machine.is_primary() {
            let is_given = view
                .move_at(&[MoveStep::Given])
                .is_some_and(|open| open.slots.contains(slot));
            return if is_owned {
                // A start or a transfer has paused the slot, and ends that pause in time.
                Route::Wait
            } else if is_given {
                wait_or(NOT_TAKEN)
            } else {
                Route::Down(NO_OWNER)
            };
        } else if is_owned && is_replica_read {
            return Route::Run;
        }
        match self.primary_of(owner) {
            Some(primary) if primary.is_myself => wait_or(NO_PRIMARY),
            Some(primary) if !primary.peer.shares_address(&self.own) => Route::Moved(Box::new(primary)),
            _ => Route::Down(NO_OWNER),
        }
    }

    /// The newest known primary of a shard.
    pub(super) fn primary_of(&self, shard: ShardId) -> Option<NodeRow> {
        let entry = self.view.as_ref()?.layout.shards.get(&shard)?;
        self.directory
            .nodes(shard, entry, &self.own, &self.hint)
            .into_iter()
            .next()
    }

    /// The current shards, in the order of their first slots. Their slots have no holes. A shard outside a deployment
    /// lists only itself.
    pub fn rows(&self) -> Vec<ShardRow> {
        let row = |id, entry: &_, slots, version| ShardRow {
            nodes: self.directory.nodes(id, entry, &self.own, &self.hint),
            id,
            slots,
            version,
        };
        let Some(view) = &self.view else {
            let entry = ShardEntry::new(self.nodes.clone());
            let alone = (!self.nodes.is_empty()).then(|| row(self.own.shard, &entry, SlotSet::default(), 0));
            return alone.into_iter().collect();
        };
        let layout = &view.layout;
        let table = &view.layout.slots;
        // A removed shard still lists itself, because clients look for the flag `myself`.
        let is_listed = |id| id == view.shard || layout.current().any(|(current, _)| current == id);
        let mut rows = Vec::new();
        for (id, entry) in layout.shards.iter().filter(|(id, _)| is_listed(**id)) {
            let slots = table.slots_of(*id);
            let version = table.version_of(&slots);
            rows.push(row(*id, entry, slots, version));
        }
        rows.sort_by_key(|row| row.slots.iter().next().unwrap_or(u16::MAX));
        rows
    }

    /// The slots that this shard owns, unless a hint has taken them away.
    pub fn owned_slots(&self) -> usize {
        self.view.as_ref().map_or(0, |view| view.owned.len())
    }

    pub(super) fn update_open_slots(&mut self) {
        let is_starting = self.outage.is_some_and(|outage| outage.cause == Cause::Starting);
        let is_open = self.machine.is_primary() && !is_starting;
        let mut slots = match (self.machine.record(), &self.view) {
            // The view can lag behind a record that was just appended.
            (Some(record), Some(view)) if is_open => record.owned.within(&view.owned),
            _ => SlotSet::default(),
        };
        if self.copying.as_ref().is_some_and(Copying::is_paused)
            && let Some(open) = self.machine.record().and_then(|record| record.open.as_ref())
        {
            slots = slots.without(&open.slots);
        }
        if slots != self.open_slots {
            self.open_slots = slots;
            self.effects.push_back(Effect::ResumeClients);
        }
    }

    fn outage_cause(&self, now: Duration) -> Option<Cause> {
        let has_just_started = self
            .outage
            .is_some_and(|outage| outage.cause == Cause::Starting && now < outage.since + PAUSE_MAX);
        if has_just_started && !self.peers.iter().all(|peer| self.directory.has_tried(peer)) {
            Some(Cause::Starting)
        } else if self.machine.is_primary() {
            let given = self.view.as_ref()?.move_at(&[MoveStep::Given])?;
            Some(Cause::HandingOver(given.id))
        } else {
            (self.hint.primary == self.hint.node).then_some(Cause::Electing)
        }
    }

    pub(super) fn check_outage(&mut self, now: Duration) {
        let cause = self.outage_cause(now);
        if cause != self.outage.map(|outage| outage.cause) {
            self.outage = cause.map(|cause| Outage::new(cause, now));
            self.update_open_slots();
            self.effects.push_back(Effect::ResumeClients);
        } else if let Some(outage) = &mut self.outage
            && !outage.is_long
            && now >= outage.since + PAUSE_MAX
        {
            outage.is_long = true;
            self.effects.push_back(Effect::ResumeClients);
        }
    }
}
