//! The start steps that concern a replica's copy in `next/` and its old records in `diverged/`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_protocol::Lsn;
use idem_protocol::repl::LinkKind;
use idem_replica::install::Keep;
use idem_replica::{Address, LinkError, NodeList, first_copy, install, reconnect_delay, recopy_delay};
use idem_transport::Dialer;
use idem_wal::recovery::{OpenError, rewind};
use idem_wal::segment::NEW_SEGMENT_TEMPORARY;
use idem_wal::storage::{Dir, DiskStorage, Storage};

use super::directory;
use super::error::StartError;
use crate::config::Options;
use crate::core::Shared;
use crate::replication::{announced_address, copy_params, is_own_address};

/// The delay between two attempts to truncate the log on a full disk.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The interval between two checks of the result files in `diverged/`.
const EXPIRE_EVERY: Duration = Duration::from_secs(2);

/// Removes the result files in `diverged/` as they expire. Only a start adds to them, so the task ends with the last one.
///
/// It removes them all before a lack of space can cost service.
pub(super) async fn expire_diverged(shared: Rc<Shared>, dir: PathBuf) {
    let now = || {
        let core = shared.core.borrow();
        let (time, log_time) = (core.state.clock.now(), core.node.log_time());
        core.state.role.trusted_time(time, log_time)
    };
    let expire = async |all| {
        let dir = dir.clone();
        let now = now();
        let next = tokio::task::spawn_blocking(move || install::expire_diverged(&dir, now, all));
        next.await.ok().flatten()
    };
    while dir.join(Dir::Diverged.path()).is_dir()
        && let Some(deadline) = expire(false).await
    {
        while !deadline.has_expired(now()) {
            if !shared.core.borrow().state.store.keeps_diverged() {
                tracing::warn!(
                    "disk space is getting short; removing the result files in diverged/. Its logs stay"
                );
                expire(true).await;
                return;
            }
            tokio::time::sleep(EXPIRE_EVERY).await;
        }
    }
}

/// Moves a committed copy into place.
pub(super) fn install_committed(dir: &Path) -> Result<(), StartError> {
    let moved =
        install::finish(dir).map_err(|error| directory::cannot("install the new copy in", dir, &error))?;
    if let Some(old) = moved {
        tracing::warn!("the full resync is complete; its old log is in {}", old.display());
    }
    Ok(())
}

/// Runs a step of a truncation, and repeats it while the disk is full.
fn retry_on_full_disk<T>(
    storage: &DiskStorage,
    dir: &Path,
    step: impl Fn() -> Result<T, OpenError>,
) -> Result<T, StartError> {
    let mut has_logged = false;
    loop {
        let error = match step() {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        if !error.is_no_space() {
            return Err(StartError::rewind(dir, &error));
        }
        // The storage refuses this after a failed sync, which must not be retried even if it reports a full disk.
        let removed = storage.remove(Dir::Wal, NEW_SEGMENT_TEMPORARY);
        if removed.is_err_and(|error| error.kind() != ErrorKind::NotFound) {
            return Err(StartError::rewind(dir, &error));
        }
        if !has_logged {
            tracing::error!(
                "cannot truncate the diverged log in {}: {error}; commands get LOADING until disk space is freed",
                dir.display()
            );
            has_logged = true;
        }
        std::thread::sleep(RETRY_AFTER);
    }
}

/// Notes the truncation of a diverged tail. Returns false if the log cannot be truncated at `lsn`.
pub(super) fn begin_rewind(storage: &DiskStorage, dir: &Path, lsn: Lsn) -> Result<bool, StartError> {
    retry_on_full_disk(storage, dir, || rewind::begin(storage, lsn))
}

/// Completes the truncation of a diverged tail.
pub(super) fn finish_rewind(storage: &DiskStorage, dir: &Path) -> Result<(), StartError> {
    let finished = retry_on_full_disk(storage, dir, || rewind::finish(storage))?;
    if let Some(rewind) = finished {
        let tail = dir.join(Dir::Diverged.join(&rewind.name));
        tracing::warn!(
            "truncated the log at lsn {}; `walctl merge {} --to ADDR` brings back any lost operations",
            rewind.lsn,
            tail.display()
        );
        // This only frees space, so a failure must not stop the start.
        let _ = install::prune(&tail);
    }
    Ok(())
}

/// Frees the space of an interrupted copy. A node that `may_copy` again keeps the result files.
pub(super) fn discard_incomplete(dir: &Path, may_copy: bool) {
    let keep = if may_copy {
        Keep::ResultFiles
    } else {
        Keep::Nothing
    };
    if let Err(error) = install::discard_incomplete(dir, keep) {
        tracing::warn!(
            "cannot remove the incomplete copy in {}/next: {error}",
            dir.display()
        );
    }
}

/// Copies `primary` into a directory without a log. Retries until the primary answers.
pub(super) fn make_first(
    dir: &Path,
    primary: &Address,
    dialer: &Dialer,
    options: &Options,
    port: u16,
) -> Result<(), StartError> {
    if is_own_address(primary, options, port) {
        return Err(StartError::usage(format!(
            "the primary {primary} is this node, and a node cannot replicate itself; correct the option replicaof, or repeat walctl init --replicaof"
        )));
    }
    tracing::info!("copying the primary {primary}");
    let began = Instant::now();
    let mut last_errors = BTreeMap::new();
    let mut primary = primary.clone();
    let mut nodes = NodeList::default();
    loop {
        let address = announced_address(options, port);
        let params = copy_params(&primary, dialer, options);
        let error = match first_copy::into_new_directory(dir, LinkKind::Replica, address, params) {
            Ok(_) => return Ok(()),
            Err(error @ (LinkError::Disk(_) | LinkError::Fatal(_))) => {
                return Err(StartError::failure(format!("{}: {error}", dir.display())));
            }
            Err(error) => error,
        };
        let previous = last_errors.insert(primary.to_string(), error.to_string());
        if previous != Some(error.to_string()) {
            tracing::warn!("cannot copy the primary {primary}: {error}; retrying");
        }
        primary = nodes.next_after(&primary, &error);
        std::thread::sleep(match error {
            LinkError::Network(_) | LinkError::Redirected { .. } | LinkError::Refused(_) => {
                reconnect_delay(began.elapsed())
            }
            _ => recopy_delay(began.elapsed()),
        });
    }
}
