//! The file that marks a directory as a backup.
//!
//! Its modification time is the last time at which the backup had every acknowledged record. The log cannot show that,
//! because an idle server writes none. The time is not synced: after a power loss, the backup only seems older.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use idem_cli::text::{Time, now_ms};
use idem_protocol::UnixMs;
use idem_replica::BACKUP_MARKER;

use crate::read::presence;
use crate::terminal::exit::{Context, Result};

/// The time of a backup that is new, or whose last run has failed.
pub(crate) const UNKNOWN: u64 = 0;

const TEXT: &str = "\
This directory is a backup of idemd. No server starts in it; `walctl restore` makes a data directory from it.
The modification time of this file is the last time at which the backup was up to date.
";

pub(crate) fn exists(dir: &Path) -> Result<bool> {
    presence::exists(&dir.join(BACKUP_MARKER))
}

/// Durably creates the marker, unless it exists. The caller holds the directory's lock.
pub(crate) fn create(dir: &Path) -> Result<()> {
    let path = dir.join(BACKUP_MARKER);
    // A killed run can leave an empty file.
    if fs::metadata(&path).is_ok_and(|metadata| metadata.len() > 0) {
        return Ok(());
    }
    let create = || {
        let mut file = File::create(&path)?;
        file.write_all(TEXT.as_bytes())?;
        file.set_modified(UNIX_EPOCH)?;
        file.sync_all()?;
        File::open(dir)?.sync_all()
    };
    create().context(path.display())
}

/// Records that the backup was up to date at this Unix time, unless the marker has a later time that has passed.
pub(crate) fn raise_current_at(dir: &Path, time_ms: u64) -> Result<()> {
    let path = dir.join(BACKUP_MARKER);
    let known = modified_ms(&path).ok().filter(|known| *known <= now_ms());
    let time_ms = time_ms.max(known.unwrap_or(UNKNOWN));
    let set = |file: File| file.set_modified(UNIX_EPOCH + Duration::from_millis(time_ms));
    File::open(&path).and_then(set).context(path.display())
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
