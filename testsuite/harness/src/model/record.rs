//! The model's state of one key.

use super::command::{Attempt, Label, Payload};
use super::time::{Moment, Span};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) stored: Stored,
    /// The fencing token of the last grant that had one.
    pub(super) token: u64,
    /// The hold or the record of that grant has ended, so the next token must be higher.
    pub(super) has_grant_ended: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::large_enum_variant, reason = "most keys have a record")]
pub(super) enum Stored {
    #[default]
    Nothing,
    /// An ordinary string, with the Unix time of its deadline.
    Text(Payload, Option<u64>),
    Record(Record),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Record {
    pub(super) attempt: Attempt,
    pub(super) phase: Phase,
    /// `None` is the eternal deadline.
    pub(super) deadline: Option<Moment>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    Pending(Pending),
    Completed(Payload),
    /// A resolver has allowed another attempt. IDEM treats this as no record.
    Released(Origin),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Pending {
    pub(super) source: Source,
    pub(super) hold: Option<Moment>,
    pub(super) kept: Option<Kept>,
    pub(super) label: Label,
}

/// What has written a pending record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Source {
    Grant,
    /// A BEGIN in doubt, so the record is *forgotten*.
    Doubt,
    Merge,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Kept {
    /// The retention that begins with COMPLETE or ABORT.
    pub(super) ttl_ms: u64,
    pub(super) origin: Origin,
    /// The record has replaced that of an earlier attempt, so even an early ABORT leaves a released one.
    pub(super) is_successor: bool,
    pub(super) is_sliding: bool,
}

/// When an attempt was begun, and when its operation was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Origin {
    pub(super) begun: Span,
    pub(super) created: Moment,
}

impl Record {
    pub(super) fn origin(&self) -> Option<Origin> {
        match &self.phase {
            Phase::Pending(pending) => Some(pending.kept?.origin),
            Phase::Completed(_) => None,
            Phase::Released(origin) => Some(*origin),
        }
    }

    /// Only a pending record has a name or a note.
    pub(super) fn label(&self) -> Label {
        match &self.phase {
            Phase::Pending(pending) => pending.label,
            Phase::Completed(_) | Phase::Released(_) => Label::default(),
        }
    }

    pub(super) fn is_released(&self) -> bool {
        matches!(self.phase, Phase::Released(_))
    }

    pub(super) fn is_forgotten(&self) -> bool {
        matches!(&self.phase, Phase::Pending(pending) if pending.source == Source::Doubt)
    }

    /// The word for the state in replies.
    pub(super) fn state(&self) -> &'static str {
        match self.phase {
            Phase::Completed(_) => "completed",
            Phase::Pending(_) | Phase::Released(_) => "pending",
        }
    }
}
