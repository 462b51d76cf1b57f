//! Keeps the files of a directory readable for a command that takes hours.
//!
//! After a flush, the server removes the very files that a merge needs, and the merge's own writes hasten that. A backup's
//! renewal removes a whole generation, and a server that lacks space empties `diverged/`. Neither of those two is locked. An open
//! file outlasts its name, so this module opens all files at once. Their space stays in use until the command ends.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use idem_protocol::results::FileId;
use idem_protocol::wal::{parse_segment_name, parse_snapshot_name};
use idem_wal::control::CONTROL_NAME;
use idem_wal::storage::{Dir, DiskFile, DiskStorage, Storage};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::terminal::exit::{Context, Error, Result};

/// A server removes a snapshot before the files that only that snapshot needs, and writes them in the opposite order.
const ORDER: [Dir; 3] = [Dir::Snap, Dir::Results, Dir::Wal];

#[derive(Debug)]
pub(crate) struct Pinned {
    /// `None` for a file that cannot be opened. Its reader tries again, and reports the error.
    files: BTreeMap<Dir, BTreeMap<String, Option<Arc<DiskFile>>>>,
}

impl Pinned {
    /// Fails with [`Error::Overtaken`] if a snapshot was removed meanwhile.
    pub(crate) fn open(disk: &DiskStorage) -> Result<Pinned> {
        let maximum = getrlimit(Resource::Nofile).maximum;
        // If this fails, the lower limit may still suffice.
        let _ = setrlimit(
            Resource::Nofile,
            Rlimit {
                current: maximum,
                maximum,
            },
        );

        let mut pinned = Pinned {
            files: BTreeMap::new(),
        };
        pinned.add(disk, Dir::Root, CONTROL_NAME.to_owned())?;
        for dir in ORDER {
            for name in disk.list(dir).context(disk.describe(dir, ""))? {
                if is_data_file(&name) {
                    pinned.add(disk, dir, name)?;
                }
            }
        }
        let remaining = disk.list(Dir::Snap).context(disk.describe(Dir::Snap, ""))?;
        if pinned
            .names(Dir::Snap)
            .iter()
            .any(|name| !remaining.contains(name))
        {
            return Err(Error::Overtaken);
        }
        Ok(pinned)
    }

    /// A file that has just been removed is left out.
    fn add(&mut self, disk: &DiskStorage, dir: Dir, name: String) -> Result<()> {
        match disk.open(dir, &name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) if Errno::from_io_error(&error) == Some(Errno::MFILE) => {
                return Err(Error::failed(
                    "the source has more files than walctl may open; raise the hard limit of `ulimit -n`",
                ));
            }
            opened => {
                _ = self
                    .files
                    .entry(dir)
                    .or_default()
                    .insert(name, opened.ok().map(Arc::new))
            }
        }
        Ok(())
    }

    fn names(&self, dir: Dir) -> Vec<String> {
        self.files
            .get(&dir)
            .into_iter()
            .flat_map(|files| files.keys().cloned())
            .collect()
    }

    /// The names in `dir`, if it is one of the pinned directories.
    pub(crate) fn list(&self, dir: Dir) -> Option<Vec<String>> {
        ORDER.contains(&dir).then(|| self.names(dir))
    }

    pub(crate) fn get(&self, dir: Dir, name: &str) -> Option<Arc<DiskFile>> {
        self.files.get(&dir)?.get(name)?.clone()
    }
}

/// Spares and temporary files are of no use to a reader.
fn is_data_file(name: &str) -> bool {
    parse_segment_name(name).is_some() || parse_snapshot_name(name).is_some() || FileId::parse(name).is_some()
}
