//! Writes the file that marks a directory as a backup. [`crate::read::marker`] says what its time means.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use idem_cli::text::now_ms;
use idem_replica::BACKUP_MARKER;

use crate::read::marker::{UNKNOWN, modified_ms};
use crate::terminal::exit::{Context, Result};

const TEXT: &str = "\
This directory is a backup of idemd. No server starts in it; `walctl restore` makes a data directory from it.
The modification time of this file is the last time at which the backup was up to date.
";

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
