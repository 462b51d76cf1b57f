//! Replaces a data directory's log with the copy in `next/`, and keeps the old log in `diverged/`.
//!
//! Each set of files moves with its control file last, so the two control files show how far a crashed attempt got:
//!
//! | `next/control` | `control` | state | next step |
//! |---|---|---|---|
//! | no | any | the copy is incomplete, or installed | remove `next/` |
//! | yes | yes | the old log is at least partly in place | move it to `diverged/<epoch>-<lsn>/` |
//! | yes | no | the old log is gone | move the copy into place |

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use idem_protocol::control::{Control, PendingChange, is_diverged_name};
use idem_protocol::names::NEXT_NAME;
use idem_protocol::wal::segment_name;
use idem_protocol::{Deadline, Epoch, Lsn, UnixMs};
use idem_wal::control::CONTROL_NAME;
use idem_wal::recovery::{OpenParams, create_cluster_log};
use idem_wal::segment::{NEW_SEGMENT_TEMPORARY, SPARE_PREFIX};
use idem_wal::storage::durable::list_lsns;
use idem_wal::storage::{Dir, DiskStorage};
use idem_wal::{FatalError, WriteError, results};

/// The name in `diverged/` of a log that is not saved, because the copy has all its records.
const DISCARDED_NAME: &str = "0-0";

const SUBDIRECTORIES: [&str; 3] = [Dir::Wal.path(), Dir::Snap.path(), Dir::Results.path()];

/// Older logs in `diverged/` are removed above this total. The newest one always stays.
const DIVERGED_BYTES_MAX: u64 = 1 << 30;

/// Creates a `next/` that holds at most the result files of an earlier attempt. Fails now if a rename could not install the copy later.
pub(crate) fn create_next(dir: &Path) -> Result<DiskStorage, WriteError> {
    let create = || {
        let device = dir.metadata()?.dev();
        for name in SUBDIRECTORIES.into_iter().chain([Dir::Diverged.path()]) {
            if dir
                .join(name)
                .symlink_metadata()
                .is_ok_and(|entry| !entry.is_dir() || entry.dev() != device)
            {
                return Err(io::Error::other(format!(
                    "{name}/ must be a plain directory on the data directory's file system"
                )));
            }
        }
        discard_incomplete(dir, Keep::ResultFiles)?;
        let is_reusable = has_only(&dir.join(NEXT_NAME), &[Dir::Results.path()]);
        if !is_reusable {
            // This fails if `next/` exists with other contents.
            DirBuilder::new()
                .mode(0o750)
                .create(dir.join(NEXT_NAME))
                .map_err(|error| io::Error::other(format!("next/: {error}")))?;
        }
        DiskStorage::open(&dir.join(NEXT_NAME))
    };
    let storage = create().map_err(WriteError::Retry)?;
    sync(dir).map_err(|error| FatalError::new(format!("sync of the directory {}", dir.display()), error))?;
    Ok(storage)
}

/// Commits the empty log of a new cluster node, which [`finish`] then installs. The node knows of `newest_epoch`.
///
/// `old` is the last epoch number and the end of the present log. With `None`, that log is not saved.
pub fn commit_empty(
    dir: &Path,
    old: Option<(u64, Lsn)>,
    newest_epoch: Epoch,
    params: OpenParams,
) -> io::Result<()> {
    let storage = create_next(dir).map_err(io::Error::other)?;
    let prepare = |control: &mut Control| {
        control.newest_epoch = newest_epoch;
        control.pending_change = PendingChange::Install {
            old_log: unused_name(dir, old),
        };
    };
    create_cluster_log(&storage, params, prepare).map_err(io::Error::other)
}

fn remove_next(dir: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_dir_all(dir.join(NEXT_NAME)))
}

/// Removes what an interrupted creation of a log has left. Fails on any other file, which would block the installation.
pub(crate) fn remove_empty_log(dir: &Path) -> io::Result<()> {
    for name in [NEW_SEGMENT_TEMPORARY, &segment_name(Lsn::ZERO)] {
        ignore_missing(fs::remove_file(dir.join(Dir::Wal.path()).join(name)))?;
    }
    for name in SUBDIRECTORIES {
        ignore_missing(fs::remove_dir(dir.join(name)))
            .map_err(|error| io::Error::other(format!("{name}/: {error}")))?;
    }
    sync(dir)
}

/// A name in `diverged/` that no earlier log has. `saved` is the last epoch number and the end of a log that must stay.
pub(crate) fn unused_name(dir: &Path, saved: Option<(u64, Lsn)>) -> String {
    let mut name = match saved {
        Some((epoch, end)) => format!("{epoch}-{end}"),
        None => DISCARDED_NAME.to_owned(),
    };
    while dir.join(Dir::Diverged.path()).join(&name).exists() {
        name.push('+');
    }
    name
}

/// Installs a committed copy, if there is one. Returns the new path of the old log, if this call moved and saved it.
///
/// The caller holds the directory lock and has closed the old log. After an error, the process must exit.
pub fn finish(dir: &Path) -> io::Result<Option<PathBuf>> {
    let next = dir.join(NEXT_NAME);
    let is_committed = match next.join(CONTROL_NAME).try_exists() {
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => false,
        found => found?,
    };
    if !is_committed {
        // A crash may have interrupted the last step.
        remove_discarded(dir);
        return Ok(None);
    }
    let control = Control::decode(&fs::read(next.join(CONTROL_NAME))?).ok();
    let Some(PendingChange::Install { old_log }) = control.map(|control| control.pending_change) else {
        return Err(io::Error::other(
            "next/control is not the control file of a new copy; move next/ away",
        ));
    };
    // A killed process may have left renames that are visible but not durable.
    sync(&next)?;
    sync(dir)?;
    let mut moved = None;
    if dir.join(CONTROL_NAME).try_exists()? {
        let diverged = dir.join(Dir::Diverged.path());
        let old = diverged.join(&old_log);
        create_directory(&old)?;
        sync(&diverged)?;
        sync(dir)?;
        move_log(dir, &old)?;
        moved = Some(old);
    }
    move_log(&next, dir)?;
    remove_next(dir)?;
    // The remaining steps only free space, so a failure must not stop the start.
    remove_discarded(dir);
    if is_discarded(&old_log) {
        return Ok(None);
    }
    if let Some(old) = &moved {
        let _ = prune(old);
    }
    Ok(moved)
}

fn is_discarded(name: &str) -> bool {
    name.trim_end_matches('+') == DISCARDED_NAME
}

fn remove_discarded(dir: &Path) {
    let diverged = dir.join(Dir::Diverged.path());
    for old in fs::read_dir(&diverged).into_iter().flatten().flatten() {
        if is_discarded(&old.file_name().to_string_lossy()) {
            let _ = fs::remove_dir_all(old.path());
            let _ = fs::remove_dir(&diverged);
        }
    }
}

/// The part of an incomplete copy that stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// The node needs no copy.
    Nothing,
    /// Another attempt may follow.
    ResultFiles,
}

/// Removes an incomplete copy. The caller has run [`finish`] and has accepted the directory's own log.
pub fn discard_incomplete(dir: &Path, keep: Keep) -> io::Result<()> {
    let next = dir.join(NEXT_NAME);
    // A committed copy has a control file and must stay. So must a directory with an operator's files.
    let is_incomplete_copy = has_only(&next, &["wal", "snap", "results", "control.tmp"]);
    if !is_incomplete_copy {
        return Ok(());
    }
    if keep == Keep::Nothing || !next.join(Dir::Results.path()).is_dir() {
        return remove_next(dir);
    }
    for subdirectory in [Dir::Wal, Dir::Snap] {
        ignore_missing(fs::remove_dir_all(next.join(subdirectory.path())))?;
    }
    // A hard link would keep its space after the old log has removed the file. The next attempt links it again.
    let inode = |path: PathBuf| path.metadata().ok().map(|file| file.ino());
    for entry in fs::read_dir(next.join(Dir::Results.path()))?.flatten() {
        if inode(entry.path()) == inode(dir.join(Dir::Results.path()).join(entry.file_name())) {
            ignore_missing(fs::remove_file(entry.path()))?;
        }
    }
    ignore_missing(fs::remove_file(next.join("control.tmp")))
}

/// Whether `dir` exists and has no other entries than `names`.
fn has_only(dir: &Path, names: &[&str]) -> bool {
    let is_named = |entry: fs::DirEntry| names.iter().any(|name| entry.file_name() == *name);
    fs::read_dir(dir).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_named)))
}

pub(crate) fn diverged_logs(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(dir.join(Dir::Diverged.path())).into_iter().flatten();
    entries.flatten().map(|entry| entry.path())
}

/// Removes the result files in `diverged/` whose last deadline has passed, or all if `removes_all`. Returns the next deadline.
///
/// After a forced failover, these files can be the only copy of results that are older than the retained log.
pub fn expire_diverged(dir: &Path, now: UnixMs, removes_all: bool) -> Option<Deadline> {
    let mut deadlines = Vec::new();
    for storage in diverged_logs(dir).flat_map(|old| DiskStorage::open(&old)) {
        // Only snapshots refer to result files. This only frees space, so errors do not matter.
        let _ = results::remove_unlisted(&storage, |_| true);
        let mut present = results::list(&storage).unwrap_or_default();
        let starts = list_lsns(&storage, Dir::Snap).unwrap_or_default().into_iter();
        let listed = starts.flat_map(|start| results::listed_by(&storage, start).unwrap_or_default());
        for file in listed.filter(|file| present.remove(&file.id)) {
            if removes_all || file.last_deadline.has_expired(now) {
                let _ = results::remove(&storage, file.id);
            } else {
                deadlines.push(file.last_deadline);
            }
        }
    }
    deadlines.into_iter().min()
}

fn move_log(source: &Path, target: &Path) -> io::Result<()> {
    move_durably(source, target, &SUBDIRECTORIES)?;
    // After a crash, the control file's place must prove that the other files have moved.
    move_durably(source, target, &[CONTROL_NAME])
}

fn move_durably(source: &Path, target: &Path, names: &[&str]) -> io::Result<()> {
    for name in names {
        ignore_missing(fs::rename(source.join(name), target.join(name)))?;
    }
    sync(target)?;
    sync(source)
}

/// Removes the spares of `newest`, and then the oldest of its sibling logs until the total fits the limit.
pub fn prune(newest: &Path) -> io::Result<()> {
    for entry in fs::read_dir(newest.join(Dir::Wal.path()))?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(SPARE_PREFIX) {
            fs::remove_file(entry.path())?;
        }
    }
    let mut older = Vec::new();
    for entry in fs::read_dir(newest.with_file_name(""))?.flatten() {
        if entry.path() != newest
            && entry.file_type()?.is_dir()
            && is_diverged_name(&entry.file_name().to_string_lossy())
        {
            older.push((entry.metadata()?.modified()?, entry.path()));
        }
    }
    older.sort();
    let mut total = log_bytes(newest);
    for (_, path) in older.iter().rev() {
        total += log_bytes(path);
        if total > DIVERGED_BYTES_MAX {
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
}

fn log_bytes(dir: &Path) -> u64 {
    let entries = SUBDIRECTORIES
        .iter()
        .flat_map(|name| fs::read_dir(dir.join(name)))
        .flatten()
        .flatten();
    entries
        .filter_map(|entry| entry.metadata().ok())
        .map(|file| file.len())
        .sum()
}

fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o750).create(path)
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| {
        if error.kind() == io::ErrorKind::NotFound {
            Ok(())
        } else {
            Err(error)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a log whose only segment has `bytes` bytes, and whose control file names `detail`.
    fn create_log(dir: &Path, bytes: u64, detail: &str) {
        SUBDIRECTORIES
            .iter()
            .for_each(|name| create_directory(&dir.join(name)).unwrap());
        File::create(dir.join("wal/segment"))
            .unwrap()
            .set_len(bytes)
            .unwrap();
        fs::write(dir.join("snap/snapshot"), detail).unwrap();
        let control = Control {
            pending_change: PendingChange::Install {
                old_log: detail.to_owned(),
            },
            ..Control::default()
        };
        fs::write(dir.join(CONTROL_NAME), control.encode()).unwrap();
    }

    fn detail(dir: &Path) -> String {
        let control = Control::decode(&fs::read(dir.join(CONTROL_NAME)).unwrap()).unwrap();
        let PendingChange::Install { old_log } = control.pending_change else {
            panic!("expected the control file of a copy")
        };
        old_log
    }

    #[test]
    fn finishes_after_a_crash_at_any_rename() {
        for names in [
            ["wal", "snap", "results", "control"],
            ["results", "snap", "wal", "control"],
        ] {
            for done in 0..=8 {
                let temporary = tempfile::tempdir().unwrap();
                let dir = temporary.path();
                let (next, old) = (dir.join(NEXT_NAME), dir.join("diverged/1-73"));
                create_log(dir, 100, "1-24");
                create_log(&next, 200, "1-73");
                create_directory(&old).unwrap();
                let renames = [(dir, &*old), (&*next, dir)]
                    .map(|(from, to)| names.map(|name| (from.join(name), to.join(name))));
                for (from, to) in &renames.as_flattened()[..done] {
                    fs::rename(from, to).unwrap();
                }
                finish(dir).unwrap();
                discard_incomplete(dir, Keep::ResultFiles).unwrap();
                assert_eq!((log_bytes(dir), detail(dir)), (204, "1-73".to_owned()));
                assert_eq!((log_bytes(&old), detail(&old)), (104, "1-24".to_owned()));
                assert!(!next.exists());
            }
        }
    }

    #[test]
    fn a_copy_that_cannot_be_examined_is_not_absent() {
        let dir = tempfile::tempdir().unwrap();
        // A symlink to itself fails each lookup, also for root.
        std::os::unix::fs::symlink(NEXT_NAME, dir.path().join(NEXT_NAME)).unwrap();
        assert!(finish(dir.path()).is_err());
    }

    #[test]
    fn keeps_the_newest_old_log_and_older_ones_within_the_limit() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        create_log(dir, 1, "1-24");
        for (next_bytes, saved) in [(2, vec![5]), (2 << 30, vec![5, 6]), (3, vec![(2 << 30) + 5])] {
            create_log(
                &dir.join(NEXT_NAME),
                next_bytes,
                &unused_name(dir, Some((1, Lsn::new(73)))),
            );
            finish(dir).unwrap();
            let mut sizes: Vec<u64> = fs::read_dir(dir.join("diverged"))
                .unwrap()
                .map(|old| log_bytes(&old.unwrap().path()))
                .collect();
            sizes.sort_unstable();
            assert_eq!(sizes, saved);
        }
    }
}
