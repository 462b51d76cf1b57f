//! The directory that `archive` writes.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use idem_protocol::Lsn;
use idem_protocol::control::Control;
use idem_protocol::horizon::HorizonCause;
use idem_protocol::results::FileId;
use idem_protocol::wal::{EpochReason, Predecessor, Record, SegmentHeader};
use idem_wal::control::{CONTROL_NAME, ControlFile};
use idem_wal::lock::{DirLock, LOCK_WAIT};
use idem_wal::results::marks;
use idem_wal::storage::{Dir, DiskFile, DiskStorage, Storage, StorageFile};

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
    pub(super) disk: DiskStorage,
    pub(super) contents: Source,
    /// The end of the archived log. `None` if the store has no segment.
    pub(super) end: Option<Lsn>,
    /// The ids and the predecessor of the next segment, if the source's own segments do not fit the archived ones.
    pub(super) next_header: Option<SegmentHeader>,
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
        let (end, next_header) = retry_if_overtaken(|| check_continuation(source, &contents))?.unzip();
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
            next_header: next_header.flatten(),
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
        self.write(dir, name, bytes, padding, |to| from.copy_to(dir, to, bytes))
    }

    pub(super) fn write(
        &mut self,
        dir: Dir,
        name: &str,
        bytes: u64,
        padding: u64,
        fill: impl Fn(&DiskFile) -> io::Result<()>,
    ) -> Result<()> {
        let copy = || -> io::Result<()> {
            if dir == Dir::Results && self.result_files_copied == 0 {
                self.disk.create_dir(dir)?;
                self.disk.sync_dir(Dir::Root)?;
            }
            let to = self.disk.create(dir, TEMPORARY)?;
            fill(&to)?;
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

    /// Records that the copy of a result file is damaged, or is not checked yet.
    pub(super) fn mark_damaged(&self, id: FileId) -> Result<()> {
        let mark = || -> io::Result<()> {
            self.disk.create_dir(Dir::Results)?;
            marks::set(&self.disk, id)?;
            self.disk.sync_dir(Dir::Results)
        };
        mark().context(self.disk.describe(Dir::Results, ""))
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
            node: self.contents.identity().map_or(source.node, |(_, node)| node),
            clean_end: None,
            // An archive lags behind its source.
            horizon_due: Some(HorizonCause::Restore),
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

/// Gives `store` the mode of `source`. The store stays writable for its owner, even if the source is read-only.
fn copy_mode(source: &Path, store: &Path) -> io::Result<()> {
    let mode = fs::metadata(source)?.permissions().mode();
    fs::set_permissions(store, Permissions::from_mode(mode | 0o700))
}

/// Returns the end of the archived log and [`Store::next_header`], after checking that `source` continues that log.
fn check_continuation(source: &Source, store: &Source) -> Result<Option<(Lsn, Option<SegmentHeader>)>> {
    let refuse = |exit, problem: &str| {
        let path = store.path().display();
        Err(Error::Failed(
            exit,
            format!("cannot archive into {path}: {problem}; use a new directory"),
        ))
    };
    let (own_cluster, own_node) = source.identity().unzip();
    if let Some((cluster, _)) = store
        .identity()
        .filter(|(cluster, _)| Some(*cluster) != own_cluster)
    {
        return refuse(
            Exit::Foreign,
            &format!("it belongs to another cluster ({cluster})"),
        );
    }
    if store.control().is_some_and(|control| control.clean_end.is_some()) {
        return refuse(Exit::Failed, "it is a server's data directory");
    }
    let Some(newest) = store.segments()?.pop() else {
        return Ok(None);
    };
    let mut log = Log::open(store, newest..Lsn::MAX)?;
    let (mut crc, mut epoch) = (crc32fast::Hasher::new(), None);
    while let Some(next) = log.next_record()? {
        let entry = next.map_err(|gap| verdict::gap_error(store, &gap))?;
        crc.update(entry.raw.bytes);
        epoch = Some(entry.epoch);
    }
    let (end, first) = (log.lsn(), source.first_lsn()?);
    let last = store.headers().next_back().ok_or_else(|| store.no_log())?;
    let predecessor = epoch
        .map(|_| Predecessor {
            first_lsn: newest,
            end_lsn: end,
            crc: crc.finalize(),
        })
        .or(last.predecessor);
    let follows = |header: SegmentHeader| {
        header == last || first > end || (first == end && header.predecessor == predecessor)
    };
    let fits = own_node == Some(last.node) && source.headers().any(follows);
    let accepted = Ok(Some((
        end,
        (!fits).then_some(SegmentHeader { predecessor, ..last }),
    )));
    if first.max(newest) >= end {
        // Without a common record, the history must show that the last archived epoch has lasted until `end`.
        let history = source.control().unwrap_or_default().history;
        let shared = history
            .iter()
            .rfind(|entry| entry.first_lsn < end)
            .map(|entry| entry.epoch);
        let mut log = Log::open(source, first..Lsn::MAX)?;
        return match log.next_record()?.and_then(Result::ok).map(|entry| entry.record) {
            _ if fits => accepted,
            Some(Record::EpochStart {
                reason: EpochReason::Restore,
                ..
            }) => refuse(Exit::Foreign, "it belongs to another node, from before a restore"),
            _ if shared == epoch.or(Some(last.epoch)) => accepted,
            _ => refuse(Exit::Differs, "the source's history lacks its last records"),
        };
    }
    match compare(source, store, newest)? {
        Comparison::Equal { to, .. } if to == end => accepted,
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
