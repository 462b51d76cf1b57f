//! Keeps a backup whose log has ended, and makes room for a backup of its successor.
//!
//! After a restore, a repair, a forced failover or a promotion, the primary can lack records that the backup has. The backup may
//! be their only copy, so it is renamed and never removed. The primary's history shows such an event: the epoch after the last
//! common one is [marked](idem_protocol::HistoryEntry::is_recovery). `fetch` then begins a new backup by itself. A later mark is
//! enough if the backup has only the starts of an outdated primary since the logs parted, because no client's record is then lost.
//!
//! Any other log may be a wrong address, a wrong volume, or a primary on an old copy of its directory. That primary has lost
//! records and cannot know it, so the backup's stop is a single server's only alarm. `fetch` thus refuses until the operator names
//! the primary's log with `--new-log`.
//!
//! The flag stays in a unit's arguments, so it must allow that one change and no later one. It therefore moves a backup only if
//!
//! 1. it cannot follow a working primary,
//! 2. that primary has the named log, and
//! 3. the backup does not have it.
//!
//! A restored log has a new cluster id, which is enough of a name. A failover keeps that id, and so would the next one.
//! The name then includes an epoch of the primary that the backup lacks. The new backup has that epoch, which ends rule 3.
//!
//! The move is a series of renames, and DIR is the last. After a kill, the next run therefore decides the same, and continues.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use idem_protocol::repl::Hello;
use idem_protocol::{ClusterId, Epoch};
use idem_replica::BACKUP_MARKER;
use idem_replica::history::{Relation, compare, has_missed_only_a_recovery, is_recovered_from, newest_epoch};
use idem_wal::lock::{DirLock, LOCK_WAIT};
use jiff::Timestamp;

use super::renewal::check_renamable;
use crate::read::generations::GENERATIONS;
use crate::read::marker;
use crate::read::presence;
use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Result};
use crate::write::output_guard::publish;

/// The name of a log: `CLUSTER_ID`, or `CLUSTER_ID:EPOCH` for a branch of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogName {
    cluster: ClusterId,
    epoch: Option<Epoch>,
}

impl LogName {
    fn matches(self, log: &Hello) -> bool {
        let has = |epoch| log.history.iter().any(|entry| entry.epoch == epoch);
        log.cluster == self.cluster && self.epoch.is_none_or(has)
    }
}

impl fmt::Display for LogName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.epoch {
            Some(epoch) => write!(f, "{}:{epoch}", self.cluster),
            None => write!(f, "{}", self.cluster),
        }
    }
}

impl FromStr for LogName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<LogName, Self::Err> {
        const EXPECTED: &str =
            "expected a cluster id of 32 hexadecimal digits, or the value that walctl fetch has printed";
        let (cluster, epoch) = match text.split_once(':') {
            Some((cluster, epoch)) => (cluster, Some(parse_epoch(epoch).ok_or(EXPECTED)?)),
            None => (text, None),
        };
        Ok(LogName {
            cluster: cluster.parse().map_err(|_| EXPECTED)?,
            epoch,
        })
    }
}

fn parse_epoch(text: &str) -> Option<Epoch> {
    let (number, nonce) = text.split_once('/')?;
    Some(Epoch {
        number: number.parse().ok()?,
        nonce: u64::from_str_radix(nonce, 16).ok()?,
    })
}

/// What happens to a backup that has failed to resume.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// The primary's log has succeeded the backup's, or the operator has named it.
    BeginNewBackup,
    /// The primary has another history, with this name.
    NeedsFlag(LogName),
    /// The backup has all epochs of the primary, and more records. That primary may have been replaced.
    PrimaryIsBehind,
    /// The histories agree, so the failure has another cause.
    SameLog,
}

pub(super) fn decide(allowed: Option<LogName>, backup: &Hello, primary: &Hello) -> Decision {
    let is_same_cluster = backup.cluster == primary.cluster;
    if is_same_cluster && matches!(compare(backup, primary), Relation::Empty | Relation::Prefix) {
        return Decision::SameLog;
    }
    let separates = |name: LogName| name.matches(primary) && !name.matches(backup);
    let name = LogName {
        cluster: primary.cluster,
        epoch: is_same_cluster.then(|| newest_epoch(primary)),
    };
    let loses_nothing = is_same_cluster && has_missed_only_a_recovery(backup, primary);
    if loses_nothing || is_recovered_from(backup, primary) || allowed.is_some_and(separates) {
        Decision::BeginNewBackup
    } else if separates(name) {
        Decision::NeedsFlag(name)
    } else {
        Decision::PrimaryIsBehind
    }
}

/// Renames the closed backup in `dir`, whose hello was `log`, with its generations. Returns its new path.
pub(super) fn put_backup_aside(dir: &Path, log: &Hello) -> Result<PathBuf> {
    check_renamable(dir, "a backup of the new log")?;
    let _lock = DirLock::exclusive(dir, LOCK_WAIT).context(dir.display())?;
    // Each copy has its own node id.
    if Source::directory(dir)?.control().map(|control| control.node) != Some(log.node) {
        return Err(Error::failed(format!(
            "another process has replaced {}; run only one walctl fetch for it",
            dir.display()
        )));
    }
    // A renewal would remove them, and `DIR.previous` may be the only state from before a flush.
    let mut generations = Vec::new();
    for generation in GENERATIONS {
        if marker::exists(&dir.with_added_extension(generation))? {
            generations.push(generation);
        }
    }
    let aside = unused_name(dir, &generations)?;
    for generation in generations {
        let target = aside.with_added_extension(generation);
        publish(&dir.with_added_extension(generation), &target).context(target.display())?;
    }
    publish(dir, &aside).context(aside.display())?;
    Ok(aside)
}

/// `DIR.until-TIME`, with the time at which the backup was last up to date. A run after a kill chooses the same name.
fn unused_name(dir: &Path, generations: &[&str]) -> Result<PathBuf> {
    let until_ms = marker::modified_ms(&dir.join(BACKUP_MARKER)).context(dir.display())?;
    let until = Timestamp::from_millisecond(until_ms.cast_signed()).context(dir.display())?;
    // rsync and scp would take a colon for the end of a host name.
    let mut extension = format!("until-{}", until.strftime("%Y-%m-%dT%H%M%SZ"));
    loop {
        let name = dir.with_added_extension(&extension);
        let mut is_taken = presence::exists(&name)?;
        for generation in generations {
            is_taken |= presence::exists(&name.with_added_extension(generation))?;
        }
        if !is_taken {
            return Ok(name);
        }
        extension.push('+');
    }
}
