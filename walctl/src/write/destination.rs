//! The locked data directory that `init`, `restore`, `repair` or `prune` changes.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use idem_protocol::UnixMs;
use idem_protocol::names::{RAFT_NAME, RAFT_TEMPORARY};
use idem_wal::batch::SEGMENT_BYTES_DEFAULT;
use idem_wal::control::{CONTROL_NAME, CONTROL_TEMPORARY};
use idem_wal::lock::{DirLock, LOCK_WAIT, LockError};
use idem_wal::recovery::OpenParams;
use idem_wal::recovery::advice::shell_quote;
use idem_wal::recovery::unfinished::{JOURNAL_NAME, JOURNAL_TEMPORARY, Journal};
use idem_wal::storage::{Dir, DiskStorage, Storage};
use idem_wal::volume::is_volume_folder;
use rustix::process::geteuid;

use crate::terminal::exit::{Context, Error, Result};

/// The entries of the log that an empty node creates while it waits for its cluster.
const UNUSED_LOG: [&str; 8] = [
    CONTROL_NAME,
    CONTROL_TEMPORARY,
    RAFT_NAME,
    RAFT_TEMPORARY,
    Dir::Wal.path(),
    Dir::Snap.path(),
    Dir::Results.path(),
    Dir::Index.path(),
];

/// No server or other command can use the directory while this value exists.
pub(crate) struct Destination {
    pub(crate) path: PathBuf,
    /// Gives new files to the directory's owner, if walctl runs as root.
    pub(crate) storage: DiskStorage,
    pub(crate) owner: u32,
}

impl Destination {
    /// Takes the lock that a server holds.
    pub(crate) fn lock(path: &Path) -> Result<Destination> {
        let lock = DirLock::exclusive(path, LOCK_WAIT).map_err(|error| match error {
            LockError::Held => Error::failed(format!(
                "{} is in use by a server or another walctl; nothing was changed. \
                 Check the path, or stop the running server",
                path.display()
            )),
            LockError::Io(error) => Error::failed(format!("{}: {error}; check the path", path.display())),
        })?;
        let metadata = fs::metadata(path).context(path.display())?;
        let mut storage = lock.storage().context(path.display())?;
        if geteuid().is_root() {
            storage.set_owner(metadata.uid(), metadata.gid());
        }
        Ok(Destination {
            path: path.to_owned(),
            storage,
            owner: metadata.uid(),
        })
    }

    /// The journal of an interrupted command.
    pub(crate) fn journal(&self) -> Result<Option<Journal>> {
        Journal::read(&self.storage).context(self.storage.describe(Dir::Root, JOURNAL_NAME))
    }

    /// An entry which shows that the directory is not empty. The caller has checked whether its log has never had a record.
    pub(crate) fn used_entry(&self, has_unused_log: bool) -> Result<Option<String>> {
        let names = self.storage.list(Dir::Root).context(self.path.display())?;
        let is_harmless = |name: &str| {
            name == JOURNAL_TEMPORARY
                || (has_unused_log && UNUSED_LOG.contains(&name))
                || is_volume_folder(&self.path.join(name))
        };
        Ok(names.into_iter().find(|name| !is_harmless(name)))
    }

    /// Fails unless `bytes` are free.
    pub(crate) fn require_space(&self, bytes: u64) -> Result<()> {
        let free = self.storage.available_bytes_in(Dir::Root);
        let free = free.context("measuring the free space")?;
        if free < bytes {
            return Err(Error::failed(format!(
                "{}: {bytes} bytes are needed, but only {free} are free; add space, and repeat the command",
                self.path.display()
            )));
        }
        Ok(())
    }
}

/// Creates a directory with the mode of `model`, and as root also with its owner.
pub(crate) fn create_like(path: &Path, model: &Path) -> io::Result<()> {
    let model = fs::metadata(model)?;
    DiskStorage::create(path)?;
    if geteuid().is_root() {
        match chown(path, Some(model.uid()), Some(model.gid())) {
            // The owner is not mapped in this user namespace.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
            other => other?,
        }
    }
    // The model may be a read-only backup.
    fs::set_permissions(path, Permissions::from_mode(model.mode() & 0o7777 | 0o700))
}

/// A path for a command that the operator may repeat in another working directory.
pub(crate) fn argument(path: &Path) -> String {
    shell_quote(&std::path::absolute(path).unwrap_or_else(|_| path.to_owned()))
}

/// The settings for a log that `init` or `fetch` opens.
pub(crate) fn open_params(now: UnixMs) -> OpenParams {
    OpenParams {
        now,
        segment_bytes: SEGMENT_BYTES_DEFAULT,
        entropy: Box::new(|| {
            let mut bytes = [0; 16];
            getrandom::fill(&mut bytes).expect("the operating system provides random bytes");
            bytes
        }),
    }
}
