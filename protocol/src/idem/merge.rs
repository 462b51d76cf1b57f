//! The rules of IDEMMERGE: a server takes over one record from another copy of its data. The header of
//! `walctl/src/cmd/merge/mod.rs` explains a whole merge.
//!
//! A flush, a restore or a wrong volume leaves two histories, each with operations that the other lacks. Operations do
//! not depend on each other, so the histories can be combined key by key: **a result outranks a pending record, and a
//! pending record outranks none.** A merge only moves a key up in that order. It therefore never lets an operation run
//! that could not run before, however old the copy is and however often it is merged. At worst, it brings back a pending
//! record that was aborted since, and a resolver must look at that operation again.
//!
//! The copy *offers* a record. The first row that matches the server's record decides:
//!
//! | the server has | a result is offered | a pending record is offered |
//! |---|---|---|
//! | a released record of the same owner | store | unchanged |
//! | nothing, or a forgotten or released record | store | store |
//! | another fingerprint, or no readable IDEM record | differs | differs |
//! | a pending record of the same owner | store | unchanged |
//! | a pending record of another owner | supersede | differs |
//! | a result of the same owner, or one that settled a doubt | unchanged | unchanged |
//! | another result | differs | differs |
//!
//! Two owners under one key are two attempts, and both may have had their effect. The operator must hear of each such
//! key. After *differs*, the server still has its attempt, so a repeated merge finds it again. *Supersede* removes that
//! evidence, so the caller must first have noted the other attempt, and name its owner. Until then, the reply is `contested`.
//!
//! One pending record never replaces another. The server's attempt may still run, and its COMPLETE must find its record.
//!
//! A command such as EXPIRE can shorten the life of a record. To undo that, the caller names the offer's own owner. The server
//! then gives its record of that attempt the [later deadline](prolongs), where the table says *unchanged*. It does not do so
//! unasked, because a [`Shift`] can move all deadlines of a copy, and the server would then write each record again.

use super::keep::{FORGOTTEN_SUFFIX, completed_deadline};
use super::{IdemRecord, IdemState, Kept, Origin};
use crate::{Deadline, UnixMs};

/// An IDEM record with its deadline, on the clock of the server that merges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timed<'a> {
    /// The record.
    pub record: IdemRecord<'a>,
    /// When it expires.
    pub deadline: Deadline,
}

/// Converts times from the clock of a copy to the clock of the server that merges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shift {
    /// The server's clock minus the copy's.
    pub ahead_ms: i64,
}

impl Shift {
    /// The time of a past event, such as a flush.
    pub fn event(self, time: UnixMs) -> UnixMs {
        UnixMs::new(time.get().saturating_add_signed(self.ahead_ms))
    }

    /// The offer for a record of the copy. The shift is an estimate, so each time moves only in its safe direction:
    ///
    /// * A deadline or a hold only moves later, because an early end grants an operation twice.
    /// * The time of a BEGIN or a creation only moves earlier, because a later one makes the operation younger. A stale
    ///   attempt could then seem to follow the horizon, and its ABORT would lift the doubt about a later attempt.
    pub fn offer(self, copied: Timed<'_>) -> Timed<'_> {
        let later = |time_ms: u64| time_ms.saturating_add_signed(self.ahead_ms.max(0));
        let earlier = |time_ms: u64| time_ms.saturating_add_signed(self.ahead_ms.min(0));
        let Timed {
            mut record,
            mut deadline,
        } = copied;
        if deadline < Deadline::KEPT {
            deadline = Deadline::at(later(deadline.get()));
        }
        if let Some(until_ms) = record.state.hold_until_ms() {
            record.state = record.state.with_hold_until(later(until_ms));
        }
        if let IdemState::Kept(kept) = &mut record.state {
            kept.origin.begun_ms = earlier(kept.origin.begun_ms);
            kept.origin.created_ms = earlier(kept.origin.created_ms);
        }
        Timed { record, deadline }
    }
}

/// The live value of the key on the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing<'a> {
    /// The key is missing or has expired.
    Nothing,
    /// An IDEM record.
    Record(Timed<'a>),
    /// Another value, or a result that the server cannot read.
    Other,
}

/// The outcome of IDEMMERGE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merge {
    /// Write the [`stored`] form of the offer.
    Store,
    /// Like [`Merge::Store`], but only if the caller has named the owner of the pending record that this replaces.
    Supersede,
    /// The server knows as much as the offer, or more.
    Unchanged,
    /// The server keeps another attempt or value. The operation may have run twice.
    Differs,
}

/// Whether a copy offers a record in this state. A forgotten or a released record stands for no attempt that a client has
/// acquired, and a stale release could lift a doubt.
pub fn is_offered(state: IdemState) -> bool {
    state == IdemState::Completed || (state.is_pending() && !state.is_forgotten())
}

/// Executes the table for an `offer` that [`is_offered`] and has not expired.
pub fn decide(existing: Existing<'_>, offer: IdemRecord<'_>) -> Merge {
    let existing = match existing {
        Existing::Nothing => return Merge::Store,
        Existing::Other => return Merge::Differs,
        Existing::Record(existing) => existing.record,
    };
    let offers_result = offer.state == IdemState::Completed;
    let is_same_owner = existing.owner == offer.owner;
    if existing.state.is_released() && is_same_owner && !offers_result {
        // A resolver has already ended this very attempt.
        return Merge::Unchanged;
    }
    if existing.state.is_released() || existing.state.is_forgotten() {
        return Merge::Store;
    }
    if existing.fingerprint != offer.fingerprint {
        return Merge::Differs;
    }
    if existing.state.is_pending() {
        return match (is_same_owner, offers_result) {
            (true, true) => Merge::Store,
            (true, false) => Merge::Unchanged,
            (false, true) => Merge::Supersede,
            (false, false) => Merge::Differs,
        };
    }
    // A resolver completes a forgotten record with what the lost attempt did, so that is no second run.
    let has_settled_doubt = existing.owner.ends_with(FORGOTTEN_SUFFIX);
    if is_same_owner || has_settled_doubt {
        Merge::Unchanged
    } else {
        Merge::Differs
    }
}

/// Whether the offer has a later deadline for the very attempt that the server has.
///
/// COMPLETE passes on the deadline of a pending record, so such an offer also prolongs its result. The deadline of a kept
/// record is not passed on, and means nothing to any other record. Nor may a sliding record take a deadline that never passes.
pub fn prolongs(existing: Existing<'_>, offer: Timed<'_>) -> bool {
    let Existing::Record(existing) = existing else {
        return false;
    };
    let (found, offered) = (existing.record, offer.record);
    let is_same_attempt = (found.fingerprint, found.owner) == (offered.fingerprint, offered.owner);
    let kind = |state: IdemState| (state.kept().is_some(), state.slides());
    let is_comparable = is_offered(found.state) && kind(found.state) == kind(offered.state);
    // A missing deadline is the lowest, and IDEM refuses such a record.
    is_same_attempt && is_comparable && existing.deadline < offer.deadline
}

/// The record that [`Merge::Store`] and [`Merge::Supersede`] write at the time `now`.
///
/// A merge never makes an operation younger, because REPEAT and the horizon trust its age. It never shortens the life of
/// a result either: the pending record that a result replaces has promised its caller a retention.
pub fn stored<'a>(existing: Existing<'_>, offer: Timed<'a>, now: UnixMs) -> Timed<'a> {
    let replaced = match existing {
        Existing::Record(replaced) => Some(replaced),
        Existing::Nothing | Existing::Other => None,
    };
    match offer.record.state {
        IdemState::Completed => {
            let promised = replaced
                .filter(|replaced| replaced.record.state.is_pending())
                .map(|pending| completed_deadline(pending.record.state, pending.deadline, now));
            Timed {
                deadline: promised.map_or(offer.deadline, |promised| promised.max(offer.deadline)),
                ..offer
            }
        }
        IdemState::Kept(kept) => {
            let earlier = replaced.and_then(|replaced| replaced.record.state.origin());
            let state = IdemState::Kept(not_younger(kept, earlier, now));
            Timed {
                record: IdemRecord {
                    state,
                    ..offer.record
                },
                ..offer
            }
        }
        _ => offer,
    }
}

/// `earlier` has the times of the released or forgotten record that `kept` replaces.
fn not_younger(kept: Kept, earlier: Option<Origin>, now: UnixMs) -> Kept {
    let created_ms_max = earlier.map_or(now.get(), |earlier| earlier.created_ms.min(now.get()));
    Kept {
        origin: Origin {
            begun_ms: kept.origin.begun_ms.min(now.get()),
            created_ms: kept.origin.created_ms.min(created_ms_max),
        },
        // An ABORT must pass the earlier creation time on.
        replaces_released: kept.replaces_released || earlier.is_some(),
        ..kept
    }
}
