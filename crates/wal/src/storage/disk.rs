//! The real file system. Files are opened relative to directory descriptors, never by full path.
//!
//! `sync_data` is fdatasync on Linux, which also flushes a changed length. No write uses an optional feature such as
//! `fallocate` or direct I/O. Locking is in [`crate::lock`].

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustix::fs::{Mode, OFlags, RawMode, Stat, mkdirat, openat, renameat};
use rustix::io::Errno;

use self::handles::Handles;
use self::regular::open_regular;
use super::{Dir, Storage, StorageFile};
use crate::error::EarlierSyncFailed;
use crate::platform::{self, InodeId};

pub(crate) use self::regular::open_directory;

mod handles;
mod regular;

/// The error of the first failed sync, shared by all handles of a directory.
///
/// It blocks all writes, syncs and renames until the process exits. Otherwise a second sync on another thread could
/// succeed without the lost data, and the server could acknowledge that data.
#[derive(Clone, Debug, Default)]
struct SyncFailed(Arc<OnceLock<String>>);

impl SyncFailed {
    /// Fails if a sync has failed.
    fn check(&self) -> io::Result<()> {
        // Another thread may end the process first, so its message must have the cause too.
        if let Some(cause) = self.0.get() {
            return Err(io::Error::other(EarlierSyncFailed { cause: cause.clone() }));
        }
        Ok(())
    }

    /// Runs `sync` unless an earlier sync failed.
    fn sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.check()?;
        sync().inspect_err(|error| _ = self.0.set(error.to_string()))
    }
}

/// A data directory on the real disk.
#[derive(Clone, Debug)]
pub struct DiskStorage {
    handles: Arc<Handles>,
    sync_failed: SyncFailed,
    /// The user and the group that get each new file and directory.
    owner: Option<(u32, u32)>,
}

/// Permissions of new files before the umask: the log holds clients' values.
const FILE_MODE: RawMode = 0o640;
/// Permissions of new directories before the umask.
const DIR_MODE: u16 = 0o750;

impl DiskStorage {
    /// Opens an existing data directory.
    pub fn open(path: &Path) -> io::Result<DiskStorage> {
        Ok(DiskStorage::on(path, open_directory(path)?))
    }

    /// Wraps an open directory descriptor, such as the locked one. `path` is used only in messages.
    pub(crate) fn on(path: &Path, root: File) -> DiskStorage {
        DiskStorage {
            handles: Arc::new(Handles::new(path, root)),
            sync_failed: SyncFailed::default(),
            owner: None,
        }
    }

    /// Like [`DiskStorage::open`], but first creates and syncs the missing directories of `path`.
    pub fn create(path: &Path) -> io::Result<DiskStorage> {
        let mut missing = Vec::new();
        let mut at = Some(path);
        while let Some(step) = at.filter(|step| !step.as_os_str().is_empty()) {
            match fs::metadata(step) {
                Ok(_) => break,
                Err(error) if error.kind() == io::ErrorKind::NotFound => missing.push(step),
                Err(error) => return Err(error),
            }
            at = step.parent();
        }
        for step in missing.into_iter().rev() {
            match fs::create_dir(step) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                Ok(()) | Err(_) => {}
            }
            let parent = step.parent().filter(|parent| !parent.as_os_str().is_empty());
            File::open(parent.unwrap_or(Path::new(".")))?.sync_all()?;
        }
        DiskStorage::open(path)
    }

    /// The present path of the directory, which may have been moved since it was opened.
    pub fn current_path(&self) -> PathBuf {
        platform::path_of(&self.handles.root).unwrap_or_else(|_| self.handles.path.clone())
    }

    /// Gives each new file and directory to this user and group. Only root can do that.
    pub fn set_owner(&mut self, uid: u32, gid: u32) {
        self.owner = Some((uid, gid));
    }

    /// Uses a descriptor, because the owner could replace a path with a symlink to any file of root.
    fn give_to_owner(&self, entry: &File) -> io::Result<()> {
        let Some((uid, gid)) = self.owner else {
            return Ok(());
        };
        let metadata = entry.metadata()?;
        if (metadata.uid(), metadata.gid()) == (uid, gid) {
            return Ok(());
        }
        fchown(entry, Some(uid), Some(gid))?;
        // A later `sync_data` need not store the owner.
        self.sync_failed.sync(|| entry.sync_all())
    }

    /// Like [`Self::give_to_owner`], for each directory on a path below the data directory. A symlink ends the walk.
    fn give_directories_to_owner(&self, path: &Path) -> io::Result<()> {
        if self.owner.is_none() {
            return Ok(());
        }
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mut parent = self.handles.root.try_clone()?;
        for name in path {
            parent = match openat(&parent, name, flags, Mode::empty()) {
                Err(Errno::LOOP | Errno::NOTDIR) => break,
                opened => File::from(opened?),
            };
            self.give_to_owner(&parent)?;
        }
        Ok(())
    }

    fn open_with(&self, dir: Dir, name: &str, flags: OFlags) -> io::Result<DiskFile> {
        let opened = self
            .handles
            .with(dir, |directory| open_regular(directory, name, flags))?;
        Ok(self.file(opened))
    }

    fn file(&self, (file, stat): (File, Stat)) -> DiskFile {
        DiskFile {
            file,
            id: InodeId::from(stat),
            sync_failed: self.sync_failed.clone(),
        }
    }
}

impl Storage for DiskStorage {
    type File = DiskFile;

    fn list(&self, dir: Dir) -> io::Result<Vec<String>> {
        let listed = self.handles.with(dir, |directory| {
            let mut names = Vec::new();
            for entry in rustix::fs::Dir::read_from(directory)? {
                // The server creates only UTF-8 names. Other names are listed lossily and cannot be opened.
                let name = entry?.file_name().to_string_lossy().into_owned();
                if name != "." && name != ".." {
                    names.push(name);
                }
            }
            Ok(names)
        });
        match listed {
            Ok(mut names) => {
                names.sort_unstable();
                Ok(names)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn open(&self, dir: Dir, name: &str) -> io::Result<DiskFile> {
        self.open_with(dir, name, OFlags::RDONLY)
    }

    fn open_uncached(&self, dir: Dir, name: &str) -> io::Result<DiskFile> {
        match self.open_with(dir, name, OFlags::RDONLY | platform::UNCACHED) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => self.open(dir, name),
            opened => opened,
        }
    }

    fn open_write(&self, dir: Dir, name: &str) -> io::Result<DiskFile> {
        self.open_with(dir, name, OFlags::RDWR)
    }

    fn create(&self, dir: Dir, name: &str) -> io::Result<DiskFile> {
        self.sync_failed.check()?;
        let mode = Mode::from_raw_mode(FILE_MODE);
        let made = self.handles.with(dir, |directory| {
            regular::create_regular(directory, name, mode).map_err(|error| name_shortage(error, directory))
        })?;
        self.give_to_owner(&made.0)?;
        Ok(self.file(made))
    }

    fn rename(&self, dir: Dir, from: &str, to: &str) -> io::Result<()> {
        self.sync_failed.check()?;
        self.handles
            .with(dir, |directory| Ok(renameat(directory, from, directory, to)?))
    }

    fn move_to_diverged(&self, dir: Dir, name: &str, path: &str) -> io::Result<()> {
        self.sync_failed.check()?;
        let root = self.current_path();
        let (source, target) = (root.join(dir.join(name)), root.join(Dir::Diverged.join(path)));
        fs::DirBuilder::new()
            .recursive(true)
            .mode(DIR_MODE.into())
            .create(target.with_file_name(""))?;
        self.give_directories_to_owner(&Path::new(&Dir::Diverged.join(path)).with_file_name(""))?;
        match fs::rename(&source, &target) {
            // `wal` and `snap` may be separate mounts.
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => drop(fs::copy(&source, &target)?),
            other => other?,
        }
        for entry in target.ancestors().take_while(|entry| entry.starts_with(&root)) {
            let entry = File::open(entry)?;
            self.sync_failed.sync(|| entry.sync_all())?;
        }
        if source.try_exists()? {
            self.remove(dir, name)?;
        }
        Ok(())
    }

    fn remove(&self, dir: Dir, name: &str) -> io::Result<()> {
        self.sync_failed.check()?;
        self.handles
            .with(dir, |directory| regular::remove(directory, name))
    }

    fn is_unshared(&self, dir: Dir, name: &str) -> io::Result<bool> {
        self.handles
            .with(dir, |directory| regular::is_unshared(directory, name))
    }

    fn sync_dir(&self, dir: Dir) -> io::Result<()> {
        self.sync_failed.sync(|| self.handles.with(dir, File::sync_all))
    }

    fn create_dir(&self, dir: Dir) -> io::Result<()> {
        if dir == Dir::Root {
            return Ok(());
        }
        self.sync_failed.check()?;
        match mkdirat(
            &self.handles.root,
            dir.path(),
            Mode::from_raw_mode(RawMode::from(DIR_MODE)),
        ) {
            // Check now that the entry is a directory, instead of failing in a later write.
            Err(Errno::EXIST) => self.handles.with(dir, |_| Ok(()))?,
            other => other.map_err(|errno| name_shortage(errno.into(), &self.handles.root))?,
        }
        self.give_directories_to_owner(Path::new(dir.path()))
    }

    fn is_still_linked(&self, dir: Dir, name: &str, file: &DiskFile, bytes: u64) -> io::Result<bool> {
        // Resolve from the data directory, to detect a replaced `wal` as well as a replaced file.
        match platform::id_and_length(&self.handles.root, &dir.join(name)) {
            Ok((named, length)) if named == file.id => return Ok(length >= bytes),
            Ok(_) | Err(Errno::NOENT | Errno::NOTDIR) => {}
            Err(errno) => return Err(errno.into()),
        }
        if dir != Dir::Wal {
            // Write the next file where a restart would look. `wal` is never reopened: a replacement may lack
            // acknowledged records.
            self.handles.forget_directory(dir);
        }
        Ok(false)
    }

    fn available_bytes(&self) -> io::Result<u64> {
        self.available_bytes_in(Dir::Wal)
    }

    fn available_bytes_in(&self, dir: Dir) -> io::Result<u64> {
        let stat = match self.handles.with(dir, |opened| Ok(rustix::fs::fstatvfs(opened)?)) {
            Ok(stat) => stat,
            Err(_) => rustix::fs::fstatvfs(&self.handles.root)?,
        };
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn describe(&self, dir: Dir, name: &str) -> String {
        let directory = match dir {
            Dir::Root => self.handles.path.clone(),
            _ => self.handles.path.join(dir.path()),
        };
        directory.join(name).display().to_string()
    }
}

/// Explains the failure to create an entry in `directory`. The kernel reports a lack of inodes as "No space left on device".
fn name_shortage(error: io::Error, directory: &File) -> io::Error {
    // A file system without a fixed number of inodes, such as btrfs, reports a total of 0.
    let has_no_inodes =
        || rustix::fs::fstatvfs(directory).is_ok_and(|disk| disk.f_files > 0 && disk.f_favail == 0);
    if error.kind() == io::ErrorKind::StorageFull && has_no_inodes() {
        return io::Error::new(
            error.kind(),
            "the file system has no free inodes, as `df -i` shows",
        );
    }
    error
}

/// An open file on the real disk.
#[derive(Debug)]
pub struct DiskFile {
    file: File,
    id: InodeId,
    sync_failed: SyncFailed,
}

impl StorageFile for DiskFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(buf, offset)
    }

    fn write_at(&self, offset: u64, buf: &[u8]) -> io::Result<usize> {
        self.sync_failed.check()?;
        self.file.write_at(buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync_failed.sync(|| self.file.sync_data())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.sync_failed.check()?;
        self.file.set_len(bytes)
    }

    fn evict(&self, bytes: u64) {
        platform::evict(&self.file, bytes);
    }
}

#[cfg(test)]
mod tests;
