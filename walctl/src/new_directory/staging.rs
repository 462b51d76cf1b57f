//! The temporary directory in which `restore` builds NEW.
//!
//! A server started on a half-written directory could mistake it for a new one and serve no keys. The directory
//! therefore gets its final name only after everything in it is synced.

use std::fs::{self, DirBuilder, DirEntry, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use idem_protocol::results::FileId;
use idem_protocol::wal::segment_name;
use idem_wal::lock::{DirLock, LOCK_WAIT};
use idem_wal::storage::{Dir, DiskStorage};
use rustix::process::geteuid;

use crate::exit::{Context, Error, Result};
use crate::output::note;
use crate::output_guard::{self, file_id};
use crate::source::Source;

/// The subdirectory that outlives an interrupted restore.
const COPIES: &str = "copies";

/// Checks that a restore of `source` can be renamed to `path`. Returns the resolved path.
pub(crate) fn check_destination(path: &Path, source: &Path) -> Result<PathBuf> {
    let destination = output_guard::check(path, source)?;
    let refuse = |problem: &str| {
        Err(Error::usage(format!(
            "cannot restore into {}: {problem}",
            path.display()
        )))
    };
    let Some((parent_device, _)) = destination.parent().and_then(file_id) else {
        return refuse("its parent directory does not exist");
    };
    if let Some((device, _)) = file_id(&destination) {
        if device != parent_device {
            return refuse("it is a mount point; choose a new directory inside it");
        }
        if fs::read_dir(&destination)
            .context(path.display())?
            .next()
            .is_some()
        {
            return refuse("it is not empty; choose a new directory");
        }
    }
    // A leftover temporary directory is deleted, so no part of the source may be in it.
    let temporary = temporary_path(&destination);
    let mut parts = Dir::ALL
        .iter()
        .filter_map(|dir| fs::canonicalize(source.join(dir.path())).ok());
    if parts.any(|part| part.starts_with(&temporary)) {
        return refuse("its temporary name is used by the source; choose another name");
    }
    Ok(destination)
}

fn temporary_path(destination: &Path) -> PathBuf {
    destination.with_added_extension("restore-tmp")
}

/// The locked temporary directory. Dropping it before [`Staging::publish`] removes all but its finished copies.
pub(crate) struct Staging {
    pub(crate) path: PathBuf,
    destination: PathBuf,
    lock: DirLock,
    published: bool,
}

impl Staging {
    /// Creates the directory, or takes over the leftover of an interrupted restore.
    pub(crate) fn create(destination: &Path) -> Result<Staging> {
        let path = temporary_path(destination);
        let lock = || DirLock::exclusive(&path, LOCK_WAIT).context(path.display());
        let mut resumed = None;
        if fs::symlink_metadata(&path).is_ok_and(|metadata| metadata.is_dir()) {
            // The lock fails if the other restore is still running.
            let leftover = lock()?;
            clean_up(&path).context(path.display())?;
            resumed = path.exists().then_some(leftover);
        }
        let lock = match resumed {
            Some(lock) => lock,
            None => {
                DirBuilder::new()
                    .mode(0o700)
                    .create(&path)
                    .context(path.display())?;
                lock()?
            }
        };
        Ok(Staging {
            lock,
            path,
            destination: destination.to_owned(),
            published: false,
        })
    }

    /// Fails unless `bytes` are free.
    pub(crate) fn require_space(&self, bytes: u64) -> Result<()> {
        let disk = rustix::fs::statvfs(&self.path).context("measuring the free space")?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if free < bytes {
            return Err(Error::usage(format!(
                "{bytes} bytes are needed, but only {free} are free"
            )));
        }
        Ok(())
    }

    /// The directory for copies of result files.
    pub(crate) fn copies(&self) -> PathBuf {
        self.path.join(COPIES)
    }

    pub(crate) fn storage(&self) -> Result<DiskStorage> {
        self.lock.storage().context(self.path.display())
    }

    /// Gives the directory the owner and mode of `source`, and renames it to the destination.
    pub(crate) fn publish(mut self, source: &Source) -> Result<()> {
        let model = fs::metadata(source.path()).context(source.path().display())?;
        let segment = source
            .segments()?
            .pop()
            .map(|first| source.path().join(Dir::Wal.join(&segment_name(first))));
        let segment = segment.and_then(|path| fs::metadata(path).ok());
        // The source may be a read-only backup, but the server must be able to write the new files.
        let file_mode = segment.map_or(0o640, |metadata| (metadata.mode() & 0o666) | 0o600);
        let owned =
            copy_ownership(&self.path, &model, model.mode(), file_mode).context(self.path.display())?;
        output_guard::publish(&self.path, &self.destination).context(self.destination.display())?;
        self.published = true;
        if !owned {
            let (uid, gid, path) = (model.uid(), model.gid(), self.destination.display());
            note!("not permitted to set the owner; run as root: chown -R {uid}:{gid} {path}");
        }
        Ok(())
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if !self.published {
            let _ = clean_up(&self.path);
        }
    }
}

/// Tells the operator about the copies that a failed restore has left.
pub(crate) fn note_leftover(destination: &Path) {
    let path = temporary_path(destination);
    if has_copies(&path) {
        note!(
            "{} keeps the finished copies; repeat the command to resume, or remove that directory",
            path.display()
        );
    }
}

/// Whether a temporary directory has finished copies, which no other user can have put there.
fn has_copies(path: &Path) -> bool {
    let is_private =
        |dir: Metadata| dir.is_dir() && dir.uid() == geteuid().as_raw() && dir.mode() & 0o022 == 0;
    let is_finished = |entry: DirEntry| FileId::parse(&entry.file_name().to_string_lossy()).is_some();
    let copies = path.join(COPIES);
    fs::symlink_metadata(path).is_ok_and(is_private)
        && !copies.is_symlink()
        && fs::read_dir(copies).is_ok_and(|entries| entries.flatten().any(is_finished))
}

/// Removes a temporary directory, apart from its finished copies.
fn clean_up(path: &Path) -> io::Result<()> {
    if !has_copies(path) {
        return fs::remove_dir_all(path);
    }
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            fs::remove_file(entry.path())?;
        } else if entry.file_name() != COPIES {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// Sets owner and mode recursively and syncs them. Returns false if changing the owner is not permitted.
///
/// Children come first, so that the new owner cannot replace them with symlinks while root is still working.
fn copy_ownership(path: &Path, model: &Metadata, dir_mode: u32, file_mode: u32) -> io::Result<bool> {
    let file = File::open(path)?;
    let (mut owned, mut mode) = (true, file_mode);
    let metadata = file.metadata()?;
    // A hard link shares its owner and mode with the source, which must not change.
    if metadata.is_file() && metadata.nlink() > 1 {
        return file.sync_all().map(|()| true);
    }
    if metadata.is_dir() {
        mode = dir_mode & 0o7777;
        for child in fs::read_dir(path)? {
            owned &= copy_ownership(&child?.path(), model, dir_mode | 0o700, file_mode)?;
        }
    }
    match fchown(&file, Some(model.uid()), Some(model.gid())) {
        // EINVAL: the owner is not mapped in this user namespace.
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput
            ) =>
        {
            owned = false
        }
        other => other?,
    }
    file.set_permissions(Permissions::from_mode(mode))?;
    file.sync_all()?;
    Ok(owned)
}
