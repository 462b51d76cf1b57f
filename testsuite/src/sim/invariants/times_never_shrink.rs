//! In the log, a hold or a deadline never becomes earlier, and an ended hold stays ended.
//!
//! The model sees only the times that replies reveal. This check compares all of them exactly, within one shard.

use super::revealed::Version;

pub(super) fn check(versions: &[Version]) -> Result<(), String> {
    for [old, new] in versions.array_windows() {
        let is_extension =
            !old.is_removed && !new.is_removed && !new.is_imported && new.time_ms < old.deadline_ms;
        // `owner_and_deadline_preserved` has the rule for this step.
        let completes_kept = old.kept_ttl_ms.is_some() && new.is_completed;
        let has_ended = old.hold_until_ms.is_some_and(|until_ms| until_ms <= new.time_ms);
        if is_extension
            && !completes_kept
            && (new.deadline_ms < old.deadline_ms
                || new.hold_until_ms < old.hold_until_ms
                || (has_ended && new.hold_until_ms != old.hold_until_ms))
        {
            return Err(format!("{new:?} follows {old:?}"));
        }
    }
    Ok(())
}
