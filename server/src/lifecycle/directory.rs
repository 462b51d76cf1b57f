//! Creates and locks the data directory. Recovery reads it afterwards.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use idem_replica::BACKUP_MARKER;
use idem_wal::lock::{DirLock, LOCK_WAIT, LockError};
use idem_wal::recovery::advice::restore_command;
use idem_wal::recovery::unfinished;
use idem_wal::storage::DiskStorage;
use idem_wal::volume::is_volume_folder;

use super::error::StartError;
use crate::os::exit::Exit;

/// The mode of a new data directory. The log contains client data, so only the owner and the group may read it.
const DIR_MODE: u32 = 0o750;

/// Locks the directory if it exists. A file at that path is a configuration error.
pub(super) fn lock_existing(dir: &Path) -> Result<Option<DirLock>, StartError> {
    match std::fs::metadata(dir) {
        Ok(metadata) if metadata.is_dir() => {
            // This precedes the lock, which a running `walctl fetch` holds.
            refuse_backup(dir)?;
            lock(dir).map(Some)
        }
        Ok(_) => Err(StartError::usage(format!(
            "dir: {} is not a directory; name a directory, or a path that does not exist yet",
            dir.display()
        ))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Err(StartError::usage(format!(
            "dir: {}: a part of the path is not a directory; correct the path",
            dir.display()
        ))),
        Err(error) => Err(cannot("access", dir, &error)),
    }
}

fn refuse_backup(dir: &Path) -> Result<(), StartError> {
    match dir.join(BACKUP_MARKER).try_exists() {
        Ok(false) => Ok(()),
        Ok(true) => Err(StartError {
            exit: Exit::Refused,
            message: format!(
                "refused: {} is a backup, and a start would end it; nothing was changed.\n\
                 Next: make a data directory from it, and start the server there:\n  {}",
                dir.display(),
                restore_command(dir)
            ),
        }),
        Err(error) => Err(cannot("access", dir, &error)),
    }
}

pub(super) fn create(dir: &Path) -> Result<(), StartError> {
    let missing_parents = dir
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty() && !parent.exists());
    if let Some(parents) = missing_parents {
        DiskStorage::create(parents).map_err(|error| cannot("create", dir, &error))?;
    }
    match DirBuilder::new().mode(DIR_MODE).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(cannot("create", dir, &error));
        }
        Ok(()) | Err(_) => {}
    }
    // Without this sync, a power loss could remove the new directory and the log in it.
    let parent = dir
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    std::fs::File::open(parent)
        .and_then(|parent| parent.sync_all())
        .map_err(|error| cannot("create", dir, &error))
}

/// Locks the directory, unless `walctl restore` or `walctl repair` has left it unfinished.
pub(super) fn lock(dir: &Path) -> Result<DirLock, StartError> {
    let lock = lock_exclusively(dir)?;
    // Only the lock keeps walctl from beginning after this check.
    let storage = lock.storage().map_err(|error| cannot("open", dir, &error))?;
    match unfinished::refusal(&storage) {
        None => Ok(lock),
        Some(reason) => Err(StartError {
            exit: Exit::Refused,
            message: format!("refused: {reason}"),
        }),
    }
}

fn lock_exclusively(dir: &Path) -> Result<DirLock, StartError> {
    DirLock::exclusive(dir, LOCK_WAIT).map_err(|error| match error {
        LockError::Held => StartError {
            exit: Exit::Locked,
            message: format!(
                "the data directory {} is in use by another process; stop that server, or choose another --dir",
                dir.display()
            ),
        },
        LockError::Io(error) => cannot("lock", dir, &error),
    })
}

/// Names that an interrupted first start can leave in a directory without a log.
const EXPECTED_NAMES: [&str; 7] = [
    "raft",
    "wal",
    "snap",
    "results",
    "next",
    "diverged",
    "control.tmp",
];

/// Warns that the server starts an empty log.
///
/// The cause can be a mistyped path or an unmounted volume. The server still starts, because `auto-init` is on.
pub(super) fn warn_empty_log(dir: &Path) {
    let names = std::fs::read_dir(dir).into_iter().flatten().filter_map(|entry| {
        let entry = entry.ok()?;
        let name = entry.file_name().to_string_lossy().into_owned();
        (!EXPECTED_NAMES.contains(&name.as_str()) && !is_volume_folder(&entry.path())).then_some(name)
    });
    let dir = dir.display();
    match names.min() {
        Some(foreign) => tracing::warn!(
            "{dir} has no log and contains the unknown entry `{foreign}`; check that it is the right directory. \
             Starting an empty log. Operations recorded in another log could run again."
        ),
        None => tracing::warn!(
            "{dir} has no log; if the path is wrong, or a volume should be mounted on it, stop the server now. \
             Starting an empty log. Operations recorded in another log could run again."
        ),
    }
}

pub(super) fn cannot(what: &str, dir: &Path, error: &io::Error) -> StartError {
    StartError::failure(format!(
        "cannot {what} the data directory {}: {error}; check its owner, its permissions and its disk, or choose another --dir",
        dir.display()
    ))
}
