//! Replaces a backup with a new full copy.
//!
//! A backup only grows, and it cannot resume once the primary has removed the log after its end. A new copy cures both, but
//! it takes long, and the old one may be the only intact copy of some records. A thread therefore writes `DIR.new` beside
//! DIR. The new copy replaces DIR only when it has reached the end of DIR, and the log of DIR is a prefix of its own. DIR then
//! becomes `DIR.previous`. A kill between the two renames leaves no DIR, and the next run finishes the second one.
//!
//! The new copy takes the result files of DIR as hard links, so the primary sends only the others. A link also shares any
//! damage, and the treatment of that risk depends on whether new records still reach a backup:
//!
//! | DIR | a file is linked | if the new copy has a damaged file |
//! |---|---|---|
//! | follows the primary ([`Renewal::poll`]) | after its checksum has matched | the renewal fails, because DIR may have the only intact one |
//! | cannot resume ([`Renewal::catch_up`]) | unread, unless it is marked as damaged | it is accepted, because new records have no other backup |
//!
//! Reading all files can take hours, so in the second case [`LateCheck`] reads them while the new copy already follows.
//!
//! A renewal costs the space of up to three logs, and a full copy loads the primary, so a failed one is not repeated at once.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use idem_cli::text::now_ms;
use idem_protocol::Lsn;
use idem_protocol::names::NEXT_NAME;
use idem_protocol::results::ListedFile;
use idem_replica::BACKUP_MARKER;
use idem_replica::history::{Relation, compare};
use idem_wal::control::CONTROL_NAME;
use idem_wal::lock::{DirLock, LOCK_WAIT};
use idem_wal::results::marks;
use idem_wal::storage::{Dir, DiskStorage, Storage};
use idem_wal::volume::is_volume_folder;

use super::backup::{Backup, copy_into, copy_params};
use super::late_check::LateCheck;
use super::nodes::{Link, Nodes};
use crate::read::generations::{GENERATIONS, is_amid_renewal};
use crate::read::marker;
use crate::read::presence::exists;
use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Result};
use crate::terminal::output::note;
use crate::write::marker::raise_current_at;
use crate::write::output_guard::{file_id, publish};

const RETRY_AFTER_MS: u64 = 600_000;

/// What happens to a new copy that has inherited a damaged result file from the primary.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Damage {
    Refuse,
    Accept,
}

pub(super) struct Renewal {
    dir: PathBuf,
    new: PathBuf,
    previous: PathBuf,
    interval_ms: u64,
    retry_at_ms: u64,
    copying: Option<JoinHandle<Result<Backup>>>,
    /// Set while no copy follows the primary. The new copy, which may be running already, then links files unread.
    is_urgent: Arc<AtomicBool>,
    late_check: Option<LateCheck>,
}

impl Renewal {
    /// Finishes a replacement that was interrupted between its two renames. `dir` is a resolved path.
    pub(super) fn new(dir: &Path, interval_ms: u64) -> Result<Renewal> {
        let [new, previous] = GENERATIONS.map(|generation| dir.with_added_extension(generation));
        check_renamable(dir, "--renew-after")?;
        if is_amid_renewal(dir)? {
            publish(&new, dir).context(dir.display())?;
        }
        Ok(Renewal {
            dir: dir.to_owned(),
            new,
            previous,
            interval_ms,
            retry_at_ms: 0,
            copying: None,
            is_urgent: Arc::default(),
            late_check: None,
        })
    }

    /// Begins a copy if one is due. Returns true when it has ended.
    pub(super) fn poll(&mut self, link: &Link) -> bool {
        // Only the first copy adds entries to the directory itself, so its time is the backup's age across restarts.
        let due_ms = marker::modified_ms(&self.dir)
            .unwrap_or(u64::MAX)
            .saturating_add(self.interval_ms);
        if now_ms() >= due_ms.max(self.retry_at_ms)
            && self.late_check.as_ref().is_none_or(LateCheck::has_ended)
        {
            self.begin(link);
        }
        self.has_ended()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.copying.as_ref().is_some_and(JoinHandle::is_finished)
    }

    /// Waits for a running copy, so that no thread writes beside DIR afterwards.
    pub(super) fn end(self) {
        if let Some(thread) = self.copying
            && let Err(error) = thread.join().expect("the copy does not panic")
        {
            note!("cannot finish {}: {error}", self.new.display());
        }
    }

    /// Replaces a backup that cannot resume.
    pub(super) fn catch_up(&mut self, old: Backup, link: Link, nodes: &mut Nodes<'_>) -> Result<Backup> {
        self.late_check = None;
        self.is_urgent.store(true, Ordering::Relaxed);
        self.begin(&link);
        drop(link);
        let new = self.finish(&old, nodes, Damage::Accept)?;
        self.is_urgent.store(false, Ordering::Relaxed);
        let new = self.replace(old, new)?;
        match Source::directory(&self.dir)?.newest_file_list() {
            Some(files) => {
                self.late_check = Some(LateCheck::begin(&self.dir, files, nodes.peers(), new.hello())?)
            }
            None => note!(
                "cannot read the snapshot in {}, so its result files stay unchecked; run walctl verify on it",
                self.dir.display()
            ),
        }
        Ok(new)
    }

    /// Begins a copy from the primary of `link`, unless one is running.
    fn begin(&mut self, link: &Link) {
        if self.copying.is_some() {
            return;
        }
        let old = self.dir.clone();
        let new = self.new.clone();
        let params = copy_params(link, Lsn::MAX);
        let is_urgent = Arc::clone(&self.is_urgent);
        note!("making a new copy in {}", new.display());
        self.copying = Some(std::thread::spawn(move || {
            remove_backup(&new)?;
            Backup::open(&new, || {
                link_results(&old, &new, &is_urgent)?;
                copy_into(&new, params).context(new.display())
            })
        }));
    }

    /// Waits for the copy, and lets it catch up with `old`. A failure removes the copy.
    pub(super) fn finish(&mut self, old: &Backup, nodes: &mut Nodes<'_>, damage: Damage) -> Result<Backup> {
        let thread = self.copying.take().expect("a copy has begun");
        let finish = || {
            let mut new = thread.join().expect("the copy does not panic")?;
            // The first link also releases the log that the primary keeps for this copy.
            loop {
                let link = nodes.find(&new.hello())?;
                if let Some(reason) = link.needs_copy {
                    return Err(Error::failed(format!("{reason}; raise wal-keep-bytes")));
                }
                let until = old.end().max(link.receiver.primary().durable);
                new.follow(link, until, |_| false)?;
                if new.end() >= until {
                    break;
                }
            }
            let storage = DiskStorage::open(&self.new).context(self.new.display())?;
            if damage == Damage::Refuse && !marks::list(&storage).context(self.new.display())?.is_empty() {
                return Err(Error::failed(
                    "the primary has a damaged result file; follow \"A file is damaged\" in runbook.md",
                ));
            }
            match compare(&old.hello(), &new.hello()) {
                Relation::Prefix => Ok(new),
                _ => Err(Error::failed("the new copy is missing records of the old one")),
            }
        };
        let result = finish();
        if result.is_err() {
            self.retry_at_ms = now_ms() + RETRY_AFTER_MS.min(self.interval_ms);
            // The next attempt repeats a failed removal.
            let _ = remove_backup(&self.new);
        }
        result
    }

    /// Makes `new` the backup, and `old` the previous one.
    pub(super) fn replace(&self, old: Backup, mut new: Backup) -> Result<Backup> {
        remove_backup(&self.previous)?;
        let current_at_ms = marker::modified_ms(&self.dir.join(BACKUP_MARKER));
        raise_current_at(&self.new, current_at_ms.unwrap_or(marker::UNKNOWN))?;
        old.close()?;
        publish(&self.dir, &self.previous).context(self.previous.display())?;
        new.rename(&self.dir)?;
        note!(
            "made a fresh copy in {}; the old copy is now {}",
            self.dir.display(),
            self.previous.display()
        );
        Ok(new)
    }
}

/// Fails if `dir` is a mount point, which `flag` could not rename.
pub(super) fn check_renamable(dir: &Path, flag: &str) -> Result<()> {
    match file_id(dir).zip(dir.parent().and_then(file_id)) {
        Some(((device, _), (parent_device, _))) if device != parent_device => Err(Error::failed(format!(
            "{flag} renames {}, but it is a mount point; fetch into a directory inside it",
            dir.display()
        ))),
        _ => Ok(()),
    }
}

/// Presents the usable result files of `old` as received already. The primary sends each file whose link fails.
fn link_results(old: &Path, new: &Path, is_urgent: &AtomicBool) -> Result<()> {
    let source = Source::directory(old)?;
    let next = new.join(NEXT_NAME);
    DiskStorage::create(&next)
        .and_then(|next| next.create_dir(Dir::Results))
        .context(next.display())?;
    let is_usable = |file: &ListedFile| {
        if is_urgent.load(Ordering::Relaxed) {
            !marks::is_set(&source, file.id)
        } else {
            source.check_result_file(file).is_ok()
        }
    };
    for file in source
        .newest_file_list()
        .unwrap_or_default()
        .into_iter()
        .filter(is_usable)
    {
        let _ = source.link(Dir::Results, &file.id.name(), &next.join(Dir::Results.path()));
    }
    Ok(())
}

/// Removes a backup, but no other directory that has its name.
fn remove_backup(dir: &Path) -> Result<()> {
    if !exists(dir)? {
        return Ok(());
    }
    let removed_as_empty = fs::remove_dir(dir);
    if removed_as_empty.is_ok() {
        return Ok(());
    }
    if !marker::exists(dir)? {
        return Err(Error::failed(format!(
            "{} is not a backup, but --renew-after needs its name; move it away",
            dir.display()
        )));
    }
    let _lock = DirLock::exclusive(dir, LOCK_WAIT).context(dir.display())?;
    // The first copy has accepted these folders, whose contents are not part of the backup.
    for entry in fs::read_dir(dir).context(dir.display())? {
        let path = entry.context(dir.display())?.path();
        if is_volume_folder(&path) && fs::remove_dir(&path).is_err() {
            return Err(Error::failed(format!(
                "{} is not part of the old backup, which --renew-after must remove; move it away",
                path.display()
            )));
        }
    }
    // The control file goes first, so that readers notice the removal. The marker goes last, so that the next run can finish it.
    let remove = || {
        if dir.join(CONTROL_NAME).try_exists()? {
            fs::remove_file(dir.join(CONTROL_NAME))?;
        }
        for entry in fs::read_dir(dir)? {
            match entry? {
                entry if entry.file_type()?.is_dir() => fs::remove_dir_all(entry.path())?,
                entry if entry.file_name() != BACKUP_MARKER => fs::remove_file(entry.path())?,
                _ => {}
            }
        }
        fs::remove_dir_all(dir)
    };
    remove().context(dir.display())
}
