//! The file that marks a directory as a backup.
//!
//! Its modification time is the last time at which the backup had every acknowledged record. The log cannot show that,
//! because an idle server writes none. The time is not synced: after a power loss, the backup only seems older.

use std::fs;
use std::io;
use std::path::Path;
use std::time::UNIX_EPOCH;

use idem_cli::text::{Time, now_ms};
use idem_protocol::UnixMs;
use idem_replica::BACKUP_MARKER;

use crate::read::presence;
use crate::terminal::exit::Result;

/// The time of a backup that is new, or whose last run has failed.
pub(crate) const UNKNOWN: u64 = 0;

pub(crate) fn exists(dir: &Path) -> Result<bool> {
    presence::exists(&dir.join(BACKUP_MARKER))
}

/// Fails with the end of a sentence about `dir`, unless the backup was up to date within `max_age_ms`.
pub(crate) fn check_age(dir: &Path, max_age_ms: u64) -> Result<(), String> {
    const NEXT: &str = "read the log of walctl fetch";
    match modified_ms(&dir.join(BACKUP_MARKER)) {
        Err(error) => Err(format!(
            "is not a backup ({BACKUP_MARKER}: {error}); check the path"
        )),
        Ok(UNKNOWN) => Err(format!(
            "is not up to date: its last run has failed or has not finished; {NEXT}"
        )),
        // A time in the future proves nothing either.
        Ok(time_ms) if time_ms.abs_diff(now_ms()) > max_age_ms => Err(format!(
            "is stale: it was last known to be up to date at {}; {NEXT}",
            Time::from(UnixMs::new(time_ms))
        )),
        Ok(_) => Ok(()),
    }
}

/// The modification time of a file or directory, in Unix milliseconds.
pub(crate) fn modified_ms(path: &Path) -> io::Result<u64> {
    let since = fs::metadata(path)?.modified()?.duration_since(UNIX_EPOCH);
    Ok(u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX))
}
