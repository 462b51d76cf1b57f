//! One directory that `fetch` writes.

use std::path::{Path, PathBuf};
use std::time::Instant;

use idem_cli::text::now_ms;
use idem_protocol::clock::{Lead, is_offset_outdated};
use idem_protocol::control::Role;
use idem_protocol::repl::{Hello, LinkKind};
use idem_protocol::{Lsn, UnixMs};
use idem_replica::first_copy::{self, CopyParams, LocalLog};
use idem_replica::follower::FollowerStep;
use idem_replica::history::hello;
use idem_replica::{BACKUP_MARKER, LinkError, install};
use idem_wal::lock::{DirLock, LOCK_WAIT};
use idem_wal::recovery::{self, NullSink, Verdict, VerifyOptions};
use idem_wal::storage::DiskStorage;
use idem_wal::volume::is_volume_folder;

use super::nodes::Link;
use crate::read::permissions;
use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::terminal::output::note;
use crate::write::destination::open_params;
use crate::write::marker;
use crate::write::output_guard;

/// A locked directory with an open log.
pub(super) struct Backup {
    dir: PathBuf,
    log: LocalLog,
}

impl Backup {
    /// Opens or creates the directory. Calls `copy` if it has no log.
    pub(super) fn open(path: &Path, copy: impl FnOnce() -> Result<()>) -> Result<Backup> {
        let dir = path.display();
        let refuse = |problem: &str| {
            Err(Error::failed(format!(
                "{dir} {problem}; fetch into a new directory"
            )))
        };
        permissions::check_readable(path)?;
        DiskStorage::create(path).context(&dir)?;
        let lock = DirLock::exclusive(path, LOCK_WAIT).context(&dir)?;
        match Source::directory(path)?.control().map(|control| control.role) {
            Some(Role::ClusterNode) => return refuse("belongs to a cluster node"),
            Some(Role::Primary) => return refuse("holds the log of a primary"),
            Some(Role::Replica) | None => {}
        }
        install::finish(path).context(&dir)?;
        let options = VerifyOptions {
            retain_tail: true,
            ..VerifyOptions::default()
        };
        // The storage keeps the lock. A copy replaces the subdirectories, so it needs a new storage.
        let verify = || {
            lock.storage()
                .map(|storage| (recovery::verify_log(&storage, &options, &mut NullSink), storage))
        };
        let (mut report, mut storage) = verify().context(&dir)?;
        if report.verdict == Verdict::New {
            check_unused(path)?;
            marker::create(path)?;
            copy()?;
            (report, storage) = verify().context(&dir)?;
        }
        if let (Verdict::IoError, Some(finding)) = (report.verdict, report.findings.first()) {
            let file = finding.location.as_ref().map(|at| at.dir.join(&at.name));
            let message = format!(
                "cannot read {dir}/{}: {}. The backup may be intact; check its permissions and its disk, and retry",
                file.unwrap_or_default(),
                finding.message
            );
            return Err(Error::Failed(Exit::ReadError, message));
        }
        if !report.verdict.starts() {
            let message = format!(
                "{dir} has verdict {}; fetch into a new directory, or after a restore, pass --new-log with the new cluster id",
                report.verdict.word()
            );
            return Err(Error::Failed(report.verdict.into(), message));
        }
        marker::create(path)?;
        let opened = recovery::open(&storage, report, open_params(UnixMs::ZERO)).context(&dir)?;
        let mut log = LocalLog::new(opened, storage);
        // A killed fetch leaves no proof frame, and the next heartbeat may be hours away. A restore would miss the last records.
        log.write_proof().context(&dir)?;
        Ok(Backup {
            dir: path.to_owned(),
            log,
        })
    }

    pub(super) fn end(&self) -> Lsn {
        self.log.end()
    }

    pub(super) fn hello(&self) -> Hello {
        Hello {
            address: link_name(&self.dir),
            ..self.log.observer_hello()
        }
    }

    /// Appends the link's records until the log reaches `until`, the link breaks, or `must_stop` returns true at a heartbeat.
    pub(super) fn follow(
        &mut self,
        mut link: Link,
        until: Lsn,
        mut must_stop: impl FnMut(&Link) -> bool,
    ) -> Result<()> {
        let dir = self.dir.display();
        let mut is_idle = false;
        note!("following {} from lsn {} into {dir}", link.primary, self.end());
        let mut offset = OffsetWatch::new(&self.log);
        while self.end() < until {
            match link.receiver.next_step() {
                Ok(FollowerStep::Records(records)) => {
                    self.log.append(&records, until).context(&dir)?;
                    link.handle.advance(self.log.sync().context(&dir)?);
                    is_idle = false;
                }
                Ok(FollowerStep::Time(time)) => {
                    offset.heartbeat(time, &mut self.log).context(&dir)?;
                    self.log.write_proof().context(&dir)?;
                    // A primary that has records sends some between two heartbeats. Its clock may differ from the local one.
                    let age_ms = if is_idle && !link.receiver.follower().has_partial_record() {
                        0
                    } else {
                        time.get().saturating_sub(self.log.time().get())
                    };
                    is_idle = true;
                    // This also fails once the directory is removed or unmounted.
                    marker::raise_current_at(&self.dir, now_ms().saturating_sub(age_ms))?;
                    if must_stop(&link) {
                        break;
                    }
                }
                Ok(_) => {}
                Err(error @ (LinkError::Network(_) | LinkError::Refused(_))) => {
                    note!("{}: {error}; reconnecting", link.primary);
                    break;
                }
                Err(error) => return Err(error).context(&link.primary),
            }
        }
        self.log.write_proof().context(&dir)
    }

    /// Renames the directory. The log stays open and locked.
    pub(super) fn rename(&mut self, path: &Path) -> Result<()> {
        output_guard::publish(&self.dir, path).context(path.display())?;
        path.clone_into(&mut self.dir);
        Ok(())
    }

    /// Sets the clean mark, and releases the lock.
    pub(super) fn close(mut self) -> Result<()> {
        self.log.close().context(self.dir.display())?;
        marker::raise_current_at(&self.dir, self.log.time().get().min(now_ms()))
    }
}

/// The ids of the backup in `dir`, if `error` says that it is too damaged to open. The hello has no history.
pub(super) fn damaged_log(dir: &Path, error: &Error) -> Option<Hello> {
    let source = Source::directory(dir).ok()?;
    let is_damaged = matches!(error.exit(), Exit::Rot | Exit::Hole) && source.is_backup();
    let control = source.control().filter(|_| is_damaged)?;
    Some(Hello {
        cluster: control.cluster,
        ..hello(control.node, LinkKind::Observer, String::new(), None)
    })
}

/// The settings for a full copy from the primary of `link`.
pub(super) fn copy_params(link: &Link, until: Lsn) -> CopyParams {
    CopyParams {
        cluster_node: None,
        primary: link.primary.clone(),
        dialer: link.dialer.clone(),
        until,
        open: open_params(UnixMs::ZERO),
        wall_time: || UnixMs::new(now_ms()),
        warn: |text| note!("{text}"),
    }
}

/// Makes the first copy in a locked directory.
pub(super) fn copy_into(dir: &Path, params: CopyParams) -> Result<(), LinkError> {
    let name = if params.until == Lsn::MAX {
        link_name(dir)
    } else {
        String::new()
    };
    first_copy::into_new_directory(dir, LinkKind::Observer, name, params).map(drop)
}

/// The primary keeps the log after a full copy until a link with the same name resumes it.
fn link_name(dir: &Path) -> String {
    format!(
        "fetch-{:08x}",
        crc32fast::hash(dir.as_os_str().as_encoded_bytes())
    )
}

/// Accepts only the entries that an interrupted first copy or a new file system can leave.
fn check_unused(dir: &Path) -> Result<()> {
    for entry in std::fs::read_dir(dir).context(dir.display())? {
        let name = entry.context(dir.display())?.file_name();
        let leftovers = ["wal", "snap", "next", "control.tmp", BACKUP_MARKER];
        if !leftovers.iter().any(|known| name == *known) && !is_volume_folder(&dir.join(&name)) {
            return Err(Error::failed(format!(
                "{} contains {} and no log; fetch into a new directory",
                dir.display(),
                name.display()
            )));
        }
    }
    Ok(())
}

/// Updates a backup's [clock offset](idem_protocol::clock) from the heartbeats of one link, as a replica does. A restore and a
/// merge depend on it.
struct OffsetWatch {
    lead: Lead,
    began: Instant,
    stored_ms: i64,
    /// `None` before the first heartbeat.
    present_ms: Option<i64>,
}

impl OffsetWatch {
    fn new(log: &LocalLog) -> OffsetWatch {
        OffsetWatch {
            lead: Lead::default(),
            began: Instant::now(),
            stored_ms: log.clock_offset_ms(),
            present_ms: None,
        }
    }

    /// Takes a heartbeat with the primary's `time`.
    fn heartbeat(&mut self, time: UnixMs, log: &mut LocalLog) -> Result<(), LinkError> {
        let wall_ms = now_ms();
        let own_ms = wall_ms.saturating_add_signed(self.present_ms.unwrap_or(self.stored_ms));
        let is_fresh = self.present_ms.is_none();
        let time_ms = self
            .lead
            .correct(time.get(), own_ms, is_fresh, self.began.elapsed());
        let offset_ms = time_ms.cast_signed() - wall_ms.cast_signed();
        self.present_ms = Some(offset_ms);
        if is_offset_outdated(self.stored_ms, offset_ms) {
            log.store_clock_offset(offset_ms)?;
            self.stored_ms = offset_ms;
        }
        Ok(())
    }
}
