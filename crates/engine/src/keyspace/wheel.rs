//! The expiry index: a hierarchical timing wheel of handles.
//!
//! Level 0 has slots of 256 ms. Each higher level is 256 times coarser: 65.5 s, 4.7 h, 50 days, 35 years … Seven levels
//! cover every `u64`. An entry inserted with a deadline before the wheel's position goes to a separate *past list*.
//!
//! # Position
//!
//! `position` is a level-0 tick (deadline / 256). All earlier slots are empty. On each coarse level, the slot with the
//! position and the next slot are *open*: new entries go to their finer child slots.
//!
//! * An entry goes to the lowest level whose parent slot is open.
//! * When the position enters a slot, the next slot opens, and its entries can cascade early ([`Wheel::ahead`]). The
//!   position never passes a slot that has not cascaded ([`Wheel::step`]).
//! * A level holds at most the children of two open slots, so a ring of 512 slots is enough.
//!
//! # No stale handles
//!
//! Each entry stores its level and its index in the slot ([`Location`]); the deadline determines the slot. A removal
//! moves the slot's last handle into the gap, and the caller updates that entry.
//!
//! The wheel holds only handles. [`super::database`] owns the entries and executes each [`WheelWork`].

use super::arena::Handle;
use super::chunked_vec::ChunkedVec;
use super::ring::{Ring, ring_index};

/// The number of levels. The highest level is indexed by the top 8 bits of a deadline.
const LEVELS: u8 = 7;
/// The level number that marks the past list.
const PAST: u8 = LEVELS;
const TICK_SHIFT: u32 = 8;
const LEVEL_BITS: u32 = 8;

/// An entry's level and its index within the slot. The deadline determines the slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) level: u8,
    pub(super) index: u32,
}

impl Location {
    /// The location of an entry that is not in the wheel.
    pub(super) const NONE: Self = Self {
        level: 0,
        index: u32::MAX,
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlotId {
    level: u8,
    ring: usize,
}

/// The work that the caller must do before the wheel can advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WheelWork {
    /// No work: the position has reached the limit.
    Done,
    /// All entries of this slot have expired. The caller removes and frees them.
    Free(SlotId),
    /// This coarse slot is due. The caller cascades it: removes its entries and inserts them again.
    Cascade(SlotId),
}

/// Handles of all entries of a database that have a deadline.
#[derive(Debug, Default)]
pub(super) struct Wheel {
    rings: [Option<Ring>; LEVELS as usize],
    past: ChunkedVec,
    /// No deadline in `past` is below this.
    past_earliest: u64,
    /// A scan of `past` runs backwards, possibly over several calls. Indices below this one are still to be scanned.
    /// Insertions append and removals move the last handle, so the scan skips no entry.
    past_left: u32,
    /// The earliest deadline that has survived the current scan, or that was inserted during the scan.
    past_surviving: u64,
    position: u64,
    len: u64,
    deadline_ms_sum: u128,
    heap_bytes: usize,
}

/// The tick of a deadline on a level. Level 7 would shift everything out.
fn tick(deadline: u64, level: u8) -> u64 {
    deadline
        .checked_shr(TICK_SHIFT + LEVEL_BITS * u32::from(level))
        .unwrap_or(0)
}

/// The tick on `level` that contains `base`, a tick of level 0.
fn coarse(base: u64, level: u8) -> u64 {
    base >> (LEVEL_BITS * u32::from(level))
}

impl SlotId {
    /// The slot for `deadline` on `level`.
    pub(super) fn of(deadline: u64, level: u8) -> Self {
        Self {
            level,
            ring: if level == PAST {
                0
            } else {
                ring_index(tick(deadline, level))
            },
        }
    }

    fn location(self, index: u32) -> Location {
        Location {
            level: self.level,
            index,
        }
    }

    /// Whether this deadline and location refer to `index` in this slot.
    #[cfg(test)]
    pub(super) fn holds(self, index: u32, deadline: u64, location: Location) -> bool {
        deadline != 0 && location == self.location(index) && Self::of(deadline, location.level) == self
    }
}

impl Wheel {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// The average deadline, or 0 if the wheel is empty.
    pub(super) fn deadline_ms_avg(&self) -> u64 {
        u64::try_from(self.deadline_ms_sum / u128::from(self.len.max(1))).expect("each deadline fits 64 bits")
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.heap_bytes
    }

    /// Inserts a handle with a non-zero deadline. An empty wheel restarts at `time`, which can be any recent time.
    pub(super) fn insert(&mut self, handle: Handle, deadline: u64, time: u64) -> Location {
        if self.len == 0 {
            self.position = tick(time.min(deadline), 0);
        }
        let level = self.level_of(deadline);
        if level == PAST {
            self.past_earliest = if self.past.is_empty() {
                deadline
            } else {
                self.past_earliest.min(deadline)
            };
            self.past_surviving = self.past_surviving.min(deadline);
        }
        let slot = SlotId::of(deadline, level);
        let index = self.change(slot, |handles| handles.push(handle));
        self.len += 1;
        self.deadline_ms_sum += u128::from(deadline);
        slot.location(index)
    }

    /// Removes a handle. Returns the handle that moved into the gap; the caller must give its entry `location`.
    pub(super) fn remove(&mut self, deadline: u64, location: Location) -> Option<Handle> {
        let slot = SlotId::of(deadline, location.level);
        let moved = self.change(slot, |handles| handles.swap_remove(location.index));
        self.len -= 1;
        self.deadline_ms_sum -= u128::from(deadline);
        moved
    }

    /// Replaces the handle at `location`.
    pub(super) fn replace(&mut self, deadline: u64, location: Location, handle: Handle) {
        self.change(SlotId::of(deadline, location.level), |handles| {
            handles.set(location.index, handle)
        });
    }

    /// The last handle of a slot.
    pub(super) fn last(&self, slot: SlotId) -> Option<Handle> {
        self.handles(slot)?.last().map(|(_, handle)| handle)
    }

    /// Whether the past list may hold a deadline at or below `at`.
    pub(super) fn past_due(&self, at: u64) -> bool {
        !self.past.is_empty() && self.past_earliest <= at
    }

    /// The next handle in the scan of the past list. Starts a new scan if necessary.
    pub(super) fn past_next(&mut self) -> Option<Handle> {
        let end = self.past.last().map_or(0, |(index, _)| index + 1);
        if self.past_left == 0 {
            self.past_surviving = u64::MAX;
            self.past_left = end;
        }
        self.past_left = self.past_left.min(end).checked_sub(1)?;
        Some(self.past.get(self.past_left))
    }

    /// Finishes the handle from [`Wheel::past_next`]. `surviving` is its deadline, or `None` if the caller removed it.
    /// Returns true while the scan has more entries.
    pub(super) fn past_seen(&mut self, surviving: Option<u64>) -> bool {
        self.past_surviving = self.past_surviving.min(surviving.unwrap_or(u64::MAX));
        if self.past_left == 0 {
            self.past_earliest = self.past_surviving;
        }
        self.past_left > 0
    }

    /// Advances the position towards the tick `limit` and stops at the first slot that needs work.
    pub(super) fn step(&mut self, limit: u64) -> WheelWork {
        let near = self.first(0);
        let mut far: Option<(u64, u8, u64)> = None;
        for level in 1..LEVELS {
            let Some(slot) = self.first(level) else { continue };
            let start = slot << (LEVEL_BITS * u32::from(level));
            if far.is_none_or(|(earliest, ..)| start < earliest) {
                far = Some((start, level, slot));
            }
        }
        if let Some((start, level, slot)) = far
            && start <= limit.max(self.position)
            && near.is_none_or(|near| start <= near)
        {
            self.move_to(start.max(self.position));
            return WheelWork::Cascade(SlotId {
                level,
                ring: ring_index(slot),
            });
        }
        match near {
            Some(near) if near < limit => {
                self.move_to(near);
                WheelWork::Free(SlotId {
                    level: 0,
                    ring: ring_index(near),
                })
            }
            _ => {
                self.move_to(limit.max(self.position));
                WheelWork::Done
            }
        }
    }

    /// The limit for [`Wheel::step`] that covers all slots that have fully expired at `up_to`.
    pub(super) fn limit(up_to: u64) -> u64 {
        tick(up_to.saturating_add(1), 0)
    }

    /// The time at which the position's slot begins.
    pub(super) fn position_ms(&self) -> u64 {
        self.position << TICK_SHIFT
    }

    /// An open slot that still has to cascade, finest level first.
    pub(super) fn ahead(&self) -> Option<SlotId> {
        (1..LEVELS).find_map(|level| {
            let slot = SlotId {
                level,
                ring: ring_index(coarse(self.position, level) + 1),
            };
            self.handles(slot)
                .is_some_and(|handles| !handles.is_empty())
                .then_some(slot)
        })
    }

    /// Whether a slot must be freed or cascaded at time `at`.
    pub(super) fn due(&self, at: u64) -> bool {
        self.past_due(at)
            || self.first(0).is_some_and(|near| near < Self::limit(at))
            || (1..LEVELS).any(|level| self.first(level).is_some_and(|slot| slot <= tick(at, level)))
    }

    /// Frees about `budget` handles of a wheel that is being dropped. Returns true when done.
    pub(super) fn discard(&mut self, budget: &mut usize) -> bool {
        if !self.past.discard(budget) {
            return false;
        }
        for ring in &mut self.rings {
            if let Some(slots) = ring
                && !slots.discard(budget)
            {
                return false;
            }
            *ring = None;
        }
        true
    }

    fn level_of(&self, deadline: u64) -> u8 {
        if tick(deadline, 0) < self.position {
            return PAST;
        }
        let parent_is_open = |level: &u8| tick(deadline, level + 1) <= coarse(self.position, level + 1) + 1;
        (0..LEVELS - 1).find(parent_is_open).unwrap_or(LEVELS - 1)
    }

    fn move_to(&mut self, position: u64) {
        assert!(position >= self.position, "the wheel position moved backwards");
        self.position = position;
    }

    /// The first tick of a level, from the position on, whose slot is not empty.
    fn first(&self, level: u8) -> Option<u64> {
        self.rings[usize::from(level)]
            .as_ref()?
            .first_from(coarse(self.position, level))
    }

    fn handles(&self, slot: SlotId) -> Option<&ChunkedVec> {
        if slot.level == PAST {
            return Some(&self.past);
        }
        Some(self.rings[usize::from(slot.level)].as_ref()?.handles(slot.ring))
    }

    /// Modifies a slot and updates the memory accounting.
    fn change<R>(&mut self, slot: SlotId, change: impl FnOnce(&mut ChunkedVec) -> R) -> R {
        let heap_bytes = &mut self.heap_bytes;
        let counted = |handles: &mut ChunkedVec| {
            let before = handles.memory_bytes();
            let result = change(handles);
            *heap_bytes = *heap_bytes + handles.memory_bytes() - before;
            result
        };
        let Some(ring) = self.rings.get_mut(usize::from(slot.level)) else {
            return counted(&mut self.past);
        };
        if let Some(ring) = ring {
            return ring.change(slot.ring, counted);
        }
        let result = ring.insert(Ring::new()).change(slot.ring, counted);
        self.heap_bytes += Ring::HEAP_BYTES;
        result
    }

    /// Every handle with its slot and index, for consistency checks.
    #[cfg(test)]
    pub(super) fn walk(&self) -> Vec<(SlotId, u32, Handle)> {
        let mut all = Vec::new();
        let rings = (0..LEVELS)
            .zip(&self.rings)
            .filter_map(|(level, ring)| Some((level, ring.as_ref()?)));
        let slots = rings.flat_map(|(level, ring)| {
            ring.slots()
                .iter()
                .enumerate()
                .map(move |(ring, handles)| (SlotId { level, ring }, handles))
        });
        for (slot, handles) in slots.chain([(SlotId { level: PAST, ring: 0 }, &self.past)]) {
            (0..handles.last().map_or(0, |(index, _)| index + 1))
                .for_each(|index| all.push((slot, index, handles.get(index))));
        }
        all
    }
}
