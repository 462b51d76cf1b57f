//! The body of the Ownership record. Each record holds the whole state, so the newest one counts.

use std::fmt;

use super::codec::{ShardError, read_all, read_id, read_option, read_variant};
use super::{Layout, ShardId, SlotSet};
use crate::Lsn;
use crate::cursor::Cursor;

/// Identifies one attempt to move slots, together with its source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MoveId {
    /// The highest version of the slots before the move.
    pub version: u64,
    /// The lsn of the source's `Moving` record.
    pub lsn: Lsn,
}

impl MoveId {
    pub(super) fn put(self, out: &mut Vec<u8>) {
        out.extend(
            [self.version, self.lsn.get()]
                .into_iter()
                .flat_map(u64::to_le_bytes),
        );
    }

    pub(super) fn read(cursor: &mut Cursor<'_>) -> Result<MoveId, ShardError> {
        Ok(MoveId {
            version: cursor.u64()?,
            lsn: cursor.lsn()?,
        })
    }
}

impl fmt::Display for MoveId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.version, self.lsn)
    }
}

/// One shard's progress in a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MoveStep {
    /// The source owns the slots, and copies their keys.
    Moving,
    /// The source has given up the slots, and waits until the target owns them.
    Given,
    /// The target receives keys.
    Importing,
    /// The target has all keys, and waits for `Given`.
    Received,
    /// The shard removes the keys of slots that it does not own.
    Cleaning,
}

impl MoveStep {
    const ALL: [MoveStep; 5] = [
        MoveStep::Moving,
        MoveStep::Given,
        MoveStep::Importing,
        MoveStep::Received,
        MoveStep::Cleaning,
    ];

    /// The name that tools print.
    pub const fn name(self) -> &'static str {
        ["moving", "given", "importing", "received", "cleaning"][self as usize]
    }
}

/// The move that a shard takes part in.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Move {
    /// The attempt.
    pub id: MoveId,
    /// This shard's progress.
    pub step: MoveStep,
    /// The other shard.
    pub partner: ShardId,
    /// The slots.
    pub slots: SlotSet,
}

/// The reason for a record. Only tools and log lines use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// `idemctl shards create` has given the shard its first slots.
    Created,
    /// The layout has changed.
    Learned,
    /// The source has begun a move.
    Moving,
    /// The source has cancelled the move.
    Cancelled,
    /// The source has given up the slots.
    Given,
    /// The source has learned that the target owns the slots.
    Taken,
    /// The shard has removed the keys of the move.
    Done,
    /// The target has accepted a move.
    Importing,
    /// The target has all keys.
    Received,
    /// The target owns the slots.
    Owned,
    /// The target has learned that the move is cancelled.
    Discarded,
    /// The source owns the slots again, because the target was replaced before it took them.
    Reclaimed,
    /// `walctl restore` has made a shard without slots.
    Restored,
    /// The shard owns the slots of a replaced shard.
    Adopted,
}

impl Change {
    const ALL: [Change; 14] = {
        use Change::*;
        [
            Created, Learned, Moving, Cancelled, Given, Taken, Done, Importing, Received, Owned, Discarded,
            Reclaimed, Restored, Adopted,
        ]
    };

    /// The name that tools print.
    pub fn name(self) -> String {
        format!("{self:?}").to_ascii_lowercase()
    }
}

/// The sharding state of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ownership {
    /// The shard that wrote the record.
    pub shard: ShardId,
    /// The lsn of the record. Snapshots and other shards get only the body.
    pub lsn: Lsn,
    /// The reason for the record.
    pub change: Change,
    /// The slots that the shard serves.
    pub owned: SlotSet,
    /// The open move.
    pub open: Option<Move>,
    /// The shard whose data this one holds, from `walctl restore` until the adoption.
    pub restored_from: Option<ShardId>,
    /// The shard's knowledge of all shards.
    pub layout: Layout,
}

impl Ownership {
    /// The state of a shard without slots.
    pub fn new(shard: ShardId, change: Change, layout: Layout) -> Ownership {
        Ownership {
            shard,
            lsn: Lsn::ZERO,
            change,
            owned: SlotSet::default(),
            open: None,
            restored_from: None,
            layout,
        }
    }

    /// The state of the new shard that `walctl restore` makes from this one. The slots may have moved since the backup,
    /// so it owns none.
    #[must_use]
    pub fn restored(&self, shard: ShardId, lsn: Lsn) -> Ownership {
        Ownership {
            lsn,
            restored_from: self.restored_from.or(Some(self.shard)),
            ..Ownership::new(shard, Change::Restored, self.layout.clone())
        }
    }

    /// The slots that the layout gives to the shard, although its log has never taken them. Only an old copy of a
    /// directory has any, after it has heard from the other shards.
    pub fn forgotten(&self) -> SlotSet {
        let given = self.move_at(&[MoveStep::Given]).map(|open| open.slots.clone());
        let assigned = self.layout.slots.slots_of(self.shard);
        assigned.without(&self.owned).without(&given.unwrap_or_default())
    }

    /// The open move, if it is at one of `steps`.
    pub fn move_at(&self, steps: &[MoveStep]) -> Option<&Move> {
        self.open.as_ref().filter(|open| steps.contains(&open.step))
    }

    /// Encodes the body of the record.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.shard.0.to_vec();
        out.extend_from_slice(&self.lsn.get().to_le_bytes());
        out.push(self.change as u8);
        self.owned.put(&mut out);
        out.push(self.open.is_some().into());
        if let Some(open) = &self.open {
            open.id.put(&mut out);
            out.push(open.step as u8);
            out.extend_from_slice(&open.partner.0);
            open.slots.put(&mut out);
        }
        out.push(self.restored_from.is_some().into());
        out.extend(self.restored_from.iter().flat_map(|id| id.0));
        self.layout.encode(&mut out);
        out
    }

    /// Decodes the body of a record.
    pub fn decode(body: &[u8]) -> Result<Ownership, ShardError> {
        read_all(body, Ownership::read)
    }

    pub(super) fn read(cursor: &mut Cursor<'_>) -> Result<Ownership, ShardError> {
        Ok(Ownership {
            shard: read_id(cursor)?,
            lsn: cursor.lsn()?,
            change: read_variant(cursor, &Change::ALL)?,
            owned: SlotSet::read(cursor)?,
            open: read_option(cursor, |cursor| {
                Ok(Move {
                    id: MoveId::read(cursor)?,
                    step: read_variant(cursor, &MoveStep::ALL)?,
                    partner: read_id(cursor)?,
                    slots: SlotSet::read(cursor)?,
                })
            })?,
            restored_from: read_option(cursor, read_id)?,
            layout: Layout::read(cursor)?,
        })
    }
}
