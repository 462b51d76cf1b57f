//! The reasons for which records can still be missing after a merge.

use std::fmt;

use serde::Serialize;

/// One stable word for each kind of omission. The verdict names the next step of the first one, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    Backup,
    Running,
    Replica,
    /// The source does not reach the point at which the servers' log has left that of the lost primary.
    EndsEarly,
    /// The source shows a DEL, an EXPIRE or a flush that the merge leaves out, and the servers lack its keys.
    DeletionLeftOut,
    /// A primary knows of a deletion that the source cannot show, or cannot rule one out.
    DeletionNotInSource,
    /// The source is a part of the servers' own log, and shows no deletion.
    OwnLog,
    Unreadable,
    /// A backup in the source's folder belongs to servers that the target does not know.
    Foreign,
    Prefix,
    OtherShard,
    Overwritten,
    /// A primary's INFO lacks a field, or walctl may not read the keys.
    Unknown,
    /// The servers have had a promotion or a restore that only another source can cover.
    OtherRecovery,
    /// The source looks like the lost primary's directory, but so does an older copy. Only `--original` ends this.
    MayBeCopy,
    /// The lost log has writes that a merge does not bring back. This is the last step, because some of them never end.
    WritesLeftOut,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Omission {
    pub(super) reason: Reason,
    /// What walctl has found, as a clause.
    pub(super) detail: String,
    /// What would end this omission, as sentences.
    pub(super) next: String,
}

impl Omission {
    pub(super) fn new(reason: Reason, detail: impl Into<String>, next: impl Into<String>) -> Omission {
        Omission {
            reason,
            detail: detail.into(),
            next: next.into(),
        }
    }

    pub(super) fn unreadable(part: impl Into<String>) -> Omission {
        let next = "Merge another copy that has the unreadable parts, such as the backup's folder.";
        Omission::new(Reason::Unreadable, part, next)
    }
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = serde_json::json!(self.reason);
        write!(f, "reason {}: {}", word.as_str().unwrap_or_default(), self.detail)
    }
}
