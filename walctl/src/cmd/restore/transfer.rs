//! Brings the source's result files into the new directory: as hard links, or else as checked copies.
//!
//! A link is safe, because no program changes a result file or an index that has its name. A repair replaces the name.
//! A copy gets its name only after its check and its sync, so a later restore can use it without reading it.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use idem_protocol::results::{Checksum, FileId, ListedFile};
use idem_wal::results::{self, is_lost};
use idem_wal::storage::durable::read_exact_or_end;
use idem_wal::storage::{Dir, Storage};

use super::plan::total_bytes;
use crate::exit::{Context, Error, Result};
use crate::new_directory::staging::Staging;
use crate::output::note;
use crate::progress;
use crate::source::{Source, SourceFile};

const CHUNK_BYTES: usize = 1 << 20;
const PARTIAL_NAME: &str = "partial.tmp";

pub(super) struct Transfer<'a> {
    source: &'a Source,
    copies: PathBuf,
    results: PathBuf,
    /// The files that could not be linked.
    unlinked: Vec<ListedFile>,
    pub(super) linked_bytes: u64,
}

impl<'a> Transfer<'a> {
    /// Links as many of `files` as possible, and the source's index.
    pub(super) fn link(source: &'a Source, staging: &Staging, files: &[ListedFile]) -> io::Result<Self> {
        let results = staging.path.join(Dir::Results.path());
        if !files.is_empty() {
            fs::create_dir(&results)?;
            let index = staging.path.join(Dir::Index.path());
            fs::create_dir(&index)?;
            let names = source.list(Dir::Index).unwrap_or_default();
            for name in names.iter().filter(|name| name.ends_with(".idx")) {
                // The index is a cache. The server's start writes the part that is missing.
                let _ = source.link(Dir::Index, name, &index);
            }
        }
        let mut unlinked = Vec::new();
        for file in files {
            if let Err(error) = source.link(Dir::Results, &file.id.name(), &results) {
                if unlinked.is_empty() && error.kind() != io::ErrorKind::NotFound {
                    note!("copying result files, because a hard link is not possible: {error}");
                }
                unlinked.push(*file);
            }
        }
        let transfer = Transfer {
            source,
            copies: staging.copies(),
            results,
            linked_bytes: total_bytes(files) - total_bytes(&unlinked),
            unlinked,
        };
        transfer.remove_unwanted_copies()?;
        Ok(transfer)
    }

    /// An interrupted restore may have had another source or point.
    fn remove_unwanted_copies(&self) -> io::Result<()> {
        fs::create_dir_all(&self.copies)?;
        let wanted = BTreeSet::from_iter(
            self.unlinked
                .iter()
                .map(|file| (self.copy_path(file), file.bytes)),
        );
        for entry in fs::read_dir(&self.copies)? {
            let entry = entry?;
            if !wanted.contains(&(entry.path(), entry.metadata()?.len())) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    fn copy_path(&self, file: &ListedFile) -> PathBuf {
        self.copies.join(file.id.name())
    }

    fn uncopied(&self) -> impl Iterator<Item = &ListedFile> {
        self.unlinked.iter().filter(|file| !self.copy_path(file).exists())
    }

    /// The disk space that [`Transfer::copy`] needs.
    pub(super) fn uncopied_bytes(&self) -> u64 {
        self.uncopied().map(|file| file.bytes).sum()
    }

    /// Copies the remaining files. Returns the damaged ones, which have no copy.
    pub(super) fn copy(&self) -> Result<Vec<FileId>> {
        progress::begin("copying result files", self.uncopied_bytes());
        let mut damaged = Vec::new();
        let mut is_overtaken = false;
        for file in self.uncopied() {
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
        let original = match self.source.open(Dir::Results, &listed.id.name()) {
            Err(error) if is_lost(&error) => return Ok(false),
            opened => opened?,
        };
        let partial = self.copies.join(PARTIAL_NAME);
        let mut copy = File::create(&partial)?;
        let mut checksum = Checksum::new();
        let mut chunk = vec![0; CHUNK_BYTES];
        for offset in (0..listed.bytes).step_by(CHUNK_BYTES) {
            let count = match read_exact_or_end(&original, offset, &mut chunk) {
                Err(error) if is_lost(&error) => return Ok(false),
                read => read?,
            };
            checksum.update(&chunk[..count]);
            copy.write_all(&chunk[..count])?;
        }
        if checksum.digest() != listed.checksum {
            return Ok(false);
        }
        copy.sync_data()?;
        fs::rename(partial, self.copy_path(listed))?;
        Ok(true)
    }

    /// Moves the copies into `results/`. An interrupted restore cannot resume after this call.
    pub(super) fn finish(&self) -> io::Result<()> {
        for file in &self.unlinked {
            fs::rename(self.copy_path(file), self.results.join(file.id.name()))?;
        }
        fs::remove_dir_all(&self.copies)
    }
}

/// Reads the copies that an interrupted restore has left, and removes the damaged ones.
pub(super) fn check_earlier_copies(staging: &Staging, files: &[ListedFile]) -> Result<()> {
    for listed in files {
        let path = staging.copies().join(listed.id.name());
        if path.exists() && results::check(SourceFile::at(&path)?, listed, &mut || {}).is_err() {
            fs::remove_file(&path).context(path.display())?;
        }
    }
    Ok(())
}
