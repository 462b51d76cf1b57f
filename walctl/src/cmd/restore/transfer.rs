//! Brings the source's result files into the new directory: as checked copies, or as hard links with `--link`.
//!
//! No program changes a result file or an index that has its name, so two directories can share one. They then also share
//! its owner and its damage, which is why a copy is the default.
//! A copy gets its name only after its check and its sync, so a later run can use it without reading it.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;

use idem_protocol::results::{FileId, ListedFile};
use idem_wal::recovery::unfinished;
use idem_wal::results::{self, are_present};
use idem_wal::storage::{Dir, Storage, StorageFile};

use super::args::Args;
use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Result};
use crate::terminal::output::note;
use crate::terminal::progress;
use crate::write::destination::Destination;
use crate::write::file_writer::FileWriter;
use crate::write::new_directory::Prepared;
use crate::write::new_directory::plan::total_bytes;

const PARTIAL_NAME: &str = "partial.tmp";

pub(super) struct Transfer<'a> {
    source: &'a Source,
    destination: &'a Destination,
    /// The files that the directory still lacks.
    missing: Vec<ListedFile>,
    pub(super) linked_bytes: u64,
}

impl<'a> Transfer<'a> {
    /// Marks the directory as unfinished, makes the links, and checks the space for the rest.
    pub(super) fn begin(
        args: &Args,
        source: &'a Source,
        destination: &'a Destination,
        prepared: &Prepared,
    ) -> Result<Self> {
        let storage = &destination.storage;
        let path = destination.path.display();
        let (copied, missing): (Vec<ListedFile>, Vec<ListedFile>) = prepared
            .plan
            .reused
            .iter()
            .partition(|file| has_copy(storage, file, args.verifies()));
        let copied = BTreeSet::from_iter(copied.iter().map(|file| file.id.name()));
        let mut transfer = Transfer {
            source,
            destination,
            missing,
            linked_bytes: 0,
        };
        // A disk that is too small should stay empty. Links, and the leftovers of an earlier run, change the sum.
        if !args.links() && destination.journal()?.is_none() {
            destination.require_space(prepared.new_bytes + total_bytes(&transfer.missing))?;
        }
        unfinished::begin_restore(storage, &args.command(), |name| copied.contains(name)).context(&path)?;
        if !transfer.missing.is_empty() {
            storage.create_dir(Dir::Results).context(&path)?;
            if args.links() {
                transfer.link_all().context(&path)?;
            }
        }
        destination.require_space(prepared.new_bytes + total_bytes(&transfer.missing))?;
        Ok(transfer)
    }

    /// Links as many of the missing files as possible, and the source's index.
    fn link_all(&mut self) -> io::Result<()> {
        self.destination.storage.create_dir(Dir::Index)?;
        let names = self.source.list(Dir::Index).unwrap_or_default();
        for name in names.iter().filter(|name| name.ends_with(".idx")) {
            // The index is a cache. The server's start writes the part that is missing.
            let _ = self.link(Dir::Index, name);
        }
        for file in std::mem::take(&mut self.missing) {
            match self.link(Dir::Results, &file.id.name()) {
                Ok(()) => self.linked_bytes += file.bytes,
                Err(error) => {
                    if self.missing.is_empty() && error.kind() != io::ErrorKind::NotFound {
                        note!("copying result files, because a hard link is not possible: {error}");
                    }
                    self.missing.push(file);
                }
            }
        }
        Ok(())
    }

    fn link(&self, dir: Dir, name: &str) -> io::Result<()> {
        let into = self.destination.path.join(dir.path());
        self.source.link(dir, name, &into)?;
        // The new server could not read the file, and a `chown` would take it from the source's server.
        if into.join(name).symlink_metadata()?.uid() != self.destination.owner {
            self.destination.storage.remove(dir, name)?;
            return Err(io::Error::other("the two directories have different owners"));
        }
        Ok(())
    }

    /// Copies the missing files. Returns the damaged ones, which have no copy.
    pub(super) fn copy(&self) -> Result<Vec<FileId>> {
        progress::begin("copying result files", total_bytes(&self.missing));
        let mut damaged = Vec::new();
        let mut is_overtaken = false;
        for file in &self.missing {
            if self
                .copy_if_intact(file)
                .context(format_args!("copying results/{}", file.id))?
            {
                continue;
            }
            if self.source.has_removed_file(file) {
                // The next attempt needs the other copies too.
                is_overtaken = true;
            } else {
                note!("results/{} is damaged", file.id);
                damaged.push(file.id);
            }
        }
        if is_overtaken {
            Err(Error::Overtaken)
        } else {
            Ok(damaged)
        }
    }

    fn copy_if_intact(&self, listed: &ListedFile) -> io::Result<bool> {
        let storage = &self.destination.storage;
        let partial = storage.create(Dir::Results, PARTIAL_NAME)?;
        if !self
            .source
            .copy_result_file(listed, &mut FileWriter::new(&partial))?
        {
            return Ok(false);
        }
        partial.sync_data()?;
        storage.rename(Dir::Results, PARTIAL_NAME, &listed.id.name())?;
        Ok(true)
    }
}

/// Whether an interrupted run has copied this file. That run may have had `--link`, so a link does not count.
fn has_copy(storage: &impl Storage, file: &ListedFile, verify: bool) -> bool {
    let name = file.id.name();
    let is_intact = || {
        let copy = storage.open(Dir::Results, &name);
        copy.is_ok_and(|copy| results::check(copy, file, &mut || {}).is_ok())
    };
    are_present(storage, &[*file])
        && storage.is_unshared(Dir::Results, &name).unwrap_or(false)
        && (!verify || is_intact())
}
