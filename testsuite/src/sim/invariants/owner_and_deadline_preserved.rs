//! A completion has the owner of its BEGIN, also when another primary writes it. Without KEEP, it has the deadline of that
//! BEGIN too. With KEEP, the pending record has the eternal deadline, and the completion has its own time plus the TTL.
//! It keeps both until it expires or a client edits it, also through a compaction. Only a merge stores a result without a BEGIN.
//!
//! The other checks accept any record that all members share, even one that extends the retention.

use idem_protocol::Deadline;

use super::revealed::Version;
use crate::model::FAR_FUTURE_MS;
use crate::sim::clients::{Command, EDITED_TTL_MS, Reply};

pub(super) fn check(reply: &Reply, versions: &[Version]) -> Result<(), String> {
    let command = &reply.request.command;
    let mut previous: Option<&Version> = None;
    for new in versions {
        let old = previous
            .replace(new)
            .filter(|old| !old.is_removed && new.time_ms < old.deadline_ms);
        if !(new.is_removed || (has_terms_of(command, new) && (new.is_imported || may_follow(old, new)))) {
            return Err(format!("{} has the records {versions:?}", command.key));
        }
    }
    Ok(())
}

/// Whether a pending record is kept exactly if its BEGIN had KEEP.
fn has_terms_of(command: &Command, version: &Version) -> bool {
    let is_kept = command.is_kept && !version.is_completed;
    version.kept_ttl_ms == is_kept.then(|| command.ttl_ms())
        && (version.deadline_ms == Deadline::KEPT.get()) == is_kept
}

/// `old` is the key's live record.
fn may_follow(old: Option<&Version>, new: &Version) -> bool {
    match old {
        _ if new.is_merged => old.is_none() && new.deadline_ms == FAR_FUTURE_MS,
        Some(old) if new.is_completed => {
            let deadline_ms = old
                .kept_ttl_ms
                .map_or(old.deadline_ms, |ttl_ms| new.time_ms + ttl_ms);
            let is_edit = old.is_completed && new.deadline_ms == new.time_ms + EDITED_TTL_MS;
            old.owner == new.owner && (new.deadline_ms == deadline_ms || is_edit)
        }
        Some(old) => !old.is_completed,
        None => !new.is_completed,
    }
}
