//! A completion has the owner and the deadline of its BEGIN, also when another primary writes it. It keeps both until it
//! expires or a client edits it, also through a compaction.
//!
//! The other checks accept any record that all members share, even one that extends the retention.

use super::revealed::Version;
use crate::sim::clients::{EDITED_TTL_MS, Reply};

pub(super) fn check(reply: &Reply, versions: &[Version]) -> Result<(), String> {
    let mut previous: Option<&Version> = None;
    for new in versions {
        let old = previous
            .replace(new)
            .filter(|old| !old.is_removed && new.time_ms < old.deadline_ms);
        let is_edit = new.deadline_ms == new.time_ms + EDITED_TTL_MS;
        let is_valid = match old {
            Some(old) if new.is_completed => {
                old.owner == new.owner && (old.deadline_ms == new.deadline_ms || is_edit)
            }
            Some(old) => !old.is_completed,
            None => !new.is_completed,
        };
        if !(is_valid || new.is_imported || new.is_removed) {
            return Err(format!(
                "{} has the records {versions:?}",
                reply.request.command.key
            ));
        }
    }
    Ok(())
}
