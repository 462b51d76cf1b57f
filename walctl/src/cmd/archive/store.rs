//! The directory that `archive` writes.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use idem_protocol::Lsn;
use idem_protocol::control::Control;
use idem_protocol::results::FileId;
use idem_wal::control::{CONTROL_NAME, ControlFile};
use idem_wal::lock::{DirLock, LOCK_WAIT};
use idem_wal::storage::{Dir, DiskStorage, Storage, StorageFile};

use crate::compare::{Comparison, compare};
use crate::exit::{Context, Error, Exit, Result, retry_if_overtaken};
use crate::log::Log;
use crate::marker;
use crate::output::note;
use crate::output_guard;
use crate::source::{Source, SourceFile};
use crate::verdict;

/// The name of a file while it is being copied. The next copy replaces a leftover.
const TEMPORARY: &str = "archive.tmp";

/// A locked store, and the totals of this run.
pub(super) struct Store {
    /// Holds the directory lock, which excludes servers and other runs.
    disk: DiskStorage,
    pub(super) contents: Source,
    /// The end of the archived log. `None` if the store has no segment.
    pub(super) end: Option<Lsn>,
    pub(super) has_new_hole: bool,
    /// The result files that this run has reported.
    pub(super) damaged_results: BTreeSet<FileId>,
    pub(super) result_files_copied: u64,
    pub(super) segments_copied: u64,
    pub(super) snapshots_copied: u64,
    pub(super) bytes_copied: u64,
}

impl Store {
    /// Opens or creates the store. Fails unless `source` continues the archived log.
    pub(super) fn open(path: &Path, source: &Source) -> Result<Store> {
        let resolved = output_guard::check(path, source.path())?;
        for dir in [Dir::Wal, Dir::Snap, Dir::Results] {
            output_guard::check_outside_source(&path.join(dir.path()), source.path())?;
        }
        let is_new = !resolved.exists();
        DiskStorage::create(&resolved).context(path.display())?;
        // Some backup file systems have no modes. That must not prevent the backup.
        if is_new && let Err(error) = copy_mode(source.path(), &resolved) {
            note!("cannot set the mode of {}: {error}", path.display());
        }
        let lock = DirLock::exclusive(&resolved, LOCK_WAIT).context(path.display())?;
        let disk = lock.storage().context(path.display())?;
        // The control file is updated in place, so a link could lead into the source.
        if path.join(CONTROL_NAME).exists()
            && !disk
                .is_unshared(Dir::Root, CONTROL_NAME)
                .context(path.display())?
        {
            let control = disk.describe(Dir::Root, CONTROL_NAME);
            return Err(Error::usage(format!(
                "{control} is a link; replace it with a copy"
            )));
        }
        let contents = Source::directory(path)?;
        let end = retry_if_overtaken(|| check_continuation(source, &contents))?;
        marker::create(path)?;
        for dir in [Dir::Wal, Dir::Snap] {
            disk.create_dir(dir).context(disk.describe(dir, ""))?;
        }
        // Also covers the last rename of a run that was killed.
        let results = path.join(Dir::Results.path()).exists().then_some(Dir::Results);
        for dir in results.into_iter().chain([Dir::Wal, Dir::Snap, Dir::Root]) {
            disk.sync_dir(dir).context(disk.describe(dir, ""))?;
        }
        Ok(Store {
            disk,
            contents,
            end,
            has_new_hole: false,
            damaged_results: BTreeSet::new(),
            result_files_copied: 0,
            segments_copied: 0,
            snapshots_copied: 0,
            bytes_copied: 0,
        })
    }

    /// Durably replaces `name` with the first `bytes` of `from`, followed by `padding` zeros.
    pub(super) fn copy(
        &mut self,
        dir: Dir,
        name: &str,
        from: &SourceFile,
        bytes: u64,
        padding: u64,
    ) -> Result<()> {
        let copy = || -> io::Result<()> {
            if dir == Dir::Results && self.result_files_copied == 0 {
                self.disk.create_dir(dir)?;
                self.disk.sync_dir(Dir::Root)?;
            }
            let to = self.disk.create(dir, TEMPORARY)?;
            from.copy_to(dir, &to, bytes)?;
            to.set_len(bytes + padding)?;
            to.sync_data()?;
            self.disk.rename(dir, TEMPORARY, name)?;
            self.disk.sync_dir(dir)
        };
        copy()
            .inspect_err(|_| drop(self.disk.remove(dir, TEMPORARY)))
            .context(format_args!("copying to {}", self.disk.describe(dir, name)))?;
        self.segments_copied += u64::from(dir == Dir::Wal);
        self.snapshots_copied += u64::from(dir == Dir::Snap);
        self.result_files_copied += u64::from(dir == Dir::Results);
        self.bytes_copied += bytes;
        Ok(())
    }

    /// Whether the copy of this result file is damaged, or was never checked.
    pub(super) fn is_marked_damaged(&self, id: FileId) -> bool {
        self.disk.open(Dir::Results, &mark_name(id)).is_ok()
    }

    pub(super) fn mark_damaged(&self, id: FileId) -> Result<()> {
        let mark = || -> io::Result<()> {
            self.disk.create_dir(Dir::Results)?;
            self.disk.create(Dir::Results, &mark_name(id))?;
            self.disk.sync_dir(Dir::Results)
        };
        mark().context(self.disk.describe(Dir::Results, &mark_name(id)))
    }

    /// A mark that stays costs only another copy.
    pub(super) fn unmark_damaged(&self, id: FileId) {
        let _ = self.disk.remove(Dir::Results, &mark_name(id));
    }

    /// Records that the segment from `first` to `end` was archived.
    pub(super) fn extend(&mut self, first: Lsn, end: Lsn) {
        if let Some(previous) = self.end.replace(end).filter(|previous| *previous < first) {
            self.has_new_hole = true;
            note!(
                "lsn {previous} to {first} was removed before it was archived; archive more often or raise wal-keep-bytes"
            );
        }
    }

    /// Writes a control file that describes only the archived part of the log.
    pub(super) fn write_control(&self, source: &Control) -> Result<()> {
        let Some(end) = self.end else { return Ok(()) };
        let mut control = Control {
            newest_segment: self.contents.segments()?.pop(),
            newest_snapshot: self.contents.snapshots()?.pop(),
            clean_end: None,
            committed: source.committed.min(end),
            ..source.clone()
        };
        control.history.retain(|epoch| epoch.first_lsn < end);
        if self.contents.control().as_ref() != Some(&control) {
            ControlFile::create(self.disk.clone(), control).context("writing the archive's control file")?;
        }
        Ok(())
    }
}

fn mark_name(id: FileId) -> String {
    format!("{id}.damaged")
}

/// Gives `store` the mode of `source`. The store stays writable for its owner, even if the source is read-only.
fn copy_mode(source: &Path, store: &Path) -> io::Result<()> {
    let mode = fs::metadata(source)?.permissions().mode();
    fs::set_permissions(store, Permissions::from_mode(mode | 0o700))
}

/// Returns the end of the archived log, after checking that copying `source` cannot overwrite different records.
fn check_continuation(source: &Source, store: &Source) -> Result<Option<Lsn>> {
    let refuse = |exit, problem: &str| {
        let path = store.path().display();
        Err(Error::Failed(
            exit,
            format!("cannot archive into {path}: {problem}; use a new directory"),
        ))
    };
    if let Some((cluster, node)) = store.identity().filter(|ids| Some(*ids) != source.identity()) {
        return refuse(
            Exit::Foreign,
            &format!("it belongs to another cluster or node (cluster {cluster}, node {node})"),
        );
    }
    if store.control().is_some_and(|control| control.clean_end.is_some()) {
        return refuse(Exit::Failed, "it is a server's data directory");
    }
    let Some(newest) = store.segments()?.pop() else {
        return Ok(None);
    };
    let mut log = Log::open(store, newest..Lsn::MAX)?;
    while let Some(next) = log.next_record()? {
        next.map_err(|gap| verdict::gap_error(store, &gap))?;
    }
    let end = log.lsn();
    if source.first_lsn()?.max(newest) >= end {
        return Ok(Some(end));
    }
    // After a full resync, the source's segments would overlap the archived ones.
    if !source.segments()?.contains(&newest) {
        return refuse(Exit::Differs, "the source has replaced its log with a new copy");
    }
    match compare(source, store, newest)? {
        Comparison::Equal { to, .. } if to == end => Ok(Some(end)),
        Comparison::Equal { to, .. } => refuse(
            Exit::Differs,
            &format!("it reaches lsn {end}, but the source ends at lsn {to}"),
        ),
        Comparison::Different(found) if found.exit == Exit::Differs => refuse(
            Exit::Differs,
            &format!("its log differs from the source at lsn {}", found.lsn),
        ),
        Comparison::Different(damage) => Err(Error::Failed(damage.exit, damage.message)),
    }
}
