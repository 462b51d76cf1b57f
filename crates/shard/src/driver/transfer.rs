//! Moves the keys of a move, and removes them afterwards. The caller owns the link and the pace.

use std::time::Duration;

use idem_engine::transfer::KeyBatch;
use idem_engine::{Log, Node, NotImported};
use idem_protocol::UnixMs;
use idem_protocol::shard::{MoveId, MoveStep, ShardId, SlotSet};

use super::{Copying, Effect, PAUSE_MAX, Shard, Side};
use crate::machine::Stage;

/// Commands for the moving slots wait while this much must be sent again. Writes can therefore neither outrun the copy
/// nor fill the memory, and the final pause has little to send.
const BACKLOG_KEYS_MAX: usize = 4096;
const BACKLOG_BYTES_MAX: u64 = 4 << 20;
/// The source stops pausing between batches at one part in this many of those limits.
const URGENT_ONE_IN: usize = 4;

const ENDED: &str = "the target has given up the move after a failover or a flush";

/// The source's next message.
#[derive(Debug)]
pub enum NextMessage {
    /// Send these keys, unless the batch is empty. Ask again after the target has accepted them.
    Keys(KeyBatch),
    /// Send `End`, and close the link after its answer.
    End,
    /// Close the link.
    Stop,
}

impl Shard {
    fn stage(&self, id: MoveId) -> Option<Stage> {
        self.machine
            .transfer()
            .filter(|transfer| transfer.id == id)
            .map(|transfer| transfer.stage)
    }

    fn is_offered(&self) -> bool {
        self.machine
            .transfer()
            .is_some_and(|transfer| transfer.stage == Stage::Offered)
    }

    fn begin_copying(&mut self, id: MoveId, side: Side, node: &Node) {
        self.last_failure = None;
        self.copying = Some(Copying {
            id,
            flushes: node.keyspace().flushes(),
            side,
            paused_since: None,
        });
    }

    /// Begins the copy, if this node has just committed its `Moving` record.
    pub(super) fn begin_export(&mut self, node: &mut Node) {
        let Some(transfer) = self.machine.transfer() else {
            return;
        };
        let has_opened = self.machine.finish_stage(transfer.id, Stage::Opening);
        if !has_opened {
            return;
        }
        let open = self.machine.record().and_then(|record| record.open.clone());
        let open = open.expect("the record has opened a move");
        let announced = self.machine.announced().and_then(|record| record.open.as_ref());
        assert!(
            announced.is_some_and(|announced| announced.id == open.id),
            "a move's id leaves the source only after its commit"
        );
        self.begin_copying(open.id, Side::Source, node);
        node.begin_export(open.slots);
        match self.primary_of(open.partner) {
            Some(target) => self.effects.push_back(Effect::Export(open.id, target.peer)),
            None => self.fail_transfer(open.id, "the target is unknown"),
        }
    }

    /// Ends the transfer of the move `id`, because its link or a read has failed. A target that has all keys continues.
    pub fn fail_transfer(&mut self, id: MoveId, reason: &str) {
        if self.stage(id).is_some_and(|stage| stage != Stage::Complete) {
            self.abandon(id, reason);
        }
    }

    fn abandon(&mut self, id: MoveId, reason: &str) {
        self.machine.abandon_transfer();
        self.effects.push_back(Effect::Warn(format!(
            "the move {id} has failed: {reason}; the source keeps its slots"
        )));
        self.last_failure = Some(reason.to_owned());
        self.is_dirty = true;
    }

    /// Ends a transfer that cannot continue, and pauses or resumes its slots.
    pub(super) fn check_transfer(&mut self, node: &mut Node, now: Duration) {
        let Some(copying) = &self.copying else { return };
        let id = copying.id;
        let was_paused = copying.is_paused();
        if self.stage(id).is_some() {
            if copying.flushes != node.keyspace().flushes() {
                self.abandon(id, "a client has flushed the keys");
            } else if copying.paused_since.is_some_and(|since| now >= since + PAUSE_MAX) {
                self.abandon(id, "the slots were paused for one second");
            }
        }
        let stage = self.stage(id);
        let is_behind = node
            .export_backlog()
            .is_some_and(|backlog| backlog.keys >= BACKLOG_KEYS_MAX || backlog.bytes >= BACKLOG_BYTES_MAX);
        let is_paused = stage == Some(Stage::Paused) || (stage == Some(Stage::Sending) && is_behind);
        let ended = self.copying.take_if(|_| stage.is_none());
        if ended.is_some_and(|ended| ended.side == Side::Source) {
            node.end_export();
        }
        if let Some(copying) = &mut self.copying {
            copying.paused_since = is_paused.then(|| copying.paused_since.unwrap_or(now));
        }
        if is_paused != was_paused {
            self.update_open_slots();
        }
    }

    /// The source's next message for the move `id`. Pauses the slots once the pass has visited every key.
    pub fn export(&mut self, id: MoveId, node: &mut Node, now: Duration, time: UnixMs) -> NextMessage {
        let is_done = node.export_backlog().is_some_and(|backlog| backlog.is_pass_done);
        if is_done {
            self.machine.finish_stage(id, Stage::Sending);
        }
        self.check_transfer(node, now);
        match (self.stage(id), node.export_backlog()) {
            (Some(Stage::Paused), Some(backlog)) if backlog.keys == 0 => NextMessage::End,
            (Some(Stage::Sending | Stage::Paused), _) => NextMessage::Keys(node.export_batch(time)),
            _ => NextMessage::Stop,
        }
    }

    /// Whether the source should send its next batch without a delay, because commands wait or soon will.
    pub fn is_export_urgent(&self, node: &Node) -> bool {
        node.export_backlog().is_some_and(|backlog| {
            backlog.is_pass_done
                || backlog.keys >= BACKLOG_KEYS_MAX / URGENT_ONE_IN
                || backlog.bytes >= BACKLOG_BYTES_MAX / URGENT_ONE_IN as u64
        })
    }

    /// Handles `Start`. The target answers when [`Shard::is_ready`].
    ///
    /// # Errors
    /// The reason for `Refused`.
    pub fn offer(
        &mut self,
        source: ShardId,
        id: MoveId,
        node: &mut Node,
        now: Duration,
    ) -> Result<(), &'static str> {
        self.check_transfer(node, now);
        self.machine.offer(source, id)?;
        self.begin_copying(id, Side::Target, node);
        self.is_dirty = true;
        Ok(())
    }

    /// Whether the target has opened the move `id`, and has removed the leftovers in its slots.
    ///
    /// # Errors
    /// The reason for `Refused`.
    pub fn is_ready(&mut self, id: MoveId, node: &Node) -> Result<bool, &'static str> {
        if self.stage(id) != Some(Stage::Offered) {
            return Err(ENDED);
        }
        // A leftover key would come back to life with the slots.
        if self.dispensable_slots(node).is_some() {
            return Ok(false);
        }
        Ok(self.machine.finish_stage(id, Stage::Offered))
    }

    /// Handles `Keys`; see [`Node::import`].
    pub fn import<L: Log>(
        &mut self,
        id: MoveId,
        records: &mut &[u8],
        sent: UnixMs,
        time: UnixMs,
        node: &mut Node,
        log: &mut L,
    ) -> Result<(), NotImported> {
        if self.stage(id) != Some(Stage::Receiving) || node.is_replica() {
            return Err(NotImported::Refused(ENDED));
        }
        node.import(records, sent, time, log)
    }

    /// Handles `End`.
    ///
    /// # Errors
    /// The reason for `Refused`.
    pub fn finish_import(&mut self, id: MoveId) -> Result<(), &'static str> {
        self.is_dirty = true;
        let is_complete = self.machine.finish_stage(id, Stage::Receiving);
        if is_complete { Ok(()) } else { Err(ENDED) }
    }

    /// The slots whose keys the primary must remove now.
    fn dispensable_slots(&self, node: &Node) -> Option<SlotSet> {
        if node.is_replica() {
            return None;
        }
        let open = node.keyspace().ownership()?.open.as_ref()?;
        let is_due =
            open.step == MoveStep::Cleaning || (open.step == MoveStep::Importing && self.is_offered());
        (is_due && node.keyspace().keys_in(&open.slots) > 0).then(|| open.slots.clone())
    }

    /// The part of the keyspace that the running copy or cleanup has passed, from 0 to 2^32.
    pub fn progress(&self, node: &Node) -> u64 {
        let position = node
            .export_backlog()
            .map_or(self.cleanup_position, |backlog| backlog.position);
        position >> u32::BITS
    }

    /// Whether the caller should call [`Shard::clean`].
    pub fn is_cleaning(&self) -> bool {
        let open = self.machine.record().and_then(|record| record.open.as_ref());
        self.machine.is_primary()
            && open.is_some_and(|open| open.step == MoveStep::Cleaning || self.is_offered())
    }

    /// Removes some keys of a move. Returns true if it can continue at once, and false if it must wait for an event.
    pub fn clean<L: Log>(&mut self, node: &mut Node, log: &mut L, time: UnixMs) -> bool {
        let can_continue = match self.dispensable_slots(node) {
            Some(slots) => node.remove_keys(&slots, &mut self.cleanup_position, time, log),
            None => false,
        };
        // The last keys can also expire.
        if self.dispensable_slots(node).is_none() {
            self.cleanup_position = 0;
            self.is_dirty = true;
        }
        can_continue
    }
}
