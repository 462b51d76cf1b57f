//! Finds the copies behind a path that an operator has typed.
//!
//! `fetch --renew-after` keeps two *generations* of a backup: `DIR`, and `DIR.previous`, which ends where `DIR` begins or
//! a little later. In an incident, the operator should not have to know which one has the wanted moment.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use idem_wal::control::CONTROL_NAME;
use idem_wal::storage::Dir;

use crate::read::marker;
use crate::read::presence::exists;
use crate::read::source::Source;
use crate::read::state::{self, Target};
use crate::terminal::exit::Result;
use crate::terminal::output::note;

/// The name under which `idemd-backup@.service` keeps a backup in its folder.
const CURRENT: &str = "current";

/// The extensions of the copies beside a backup: the one that a renewal is making, and the one that it has replaced.
pub(crate) const GENERATIONS: [&str; 2] = ["new", "previous"];

/// Opens a data directory, a backup, or a folder with the backup `current`. Returns at least one source, the newest first.
pub(crate) fn open_all(path: &Path) -> Result<Vec<Source>> {
    let mut sources = Vec::new();
    for generation in paths(path)? {
        sources.push(Source::directory(&generation)?);
    }
    // An operator may have begun a backup of another log under the old name.
    let cluster = |source: &Source| source.identity().map(|(cluster, _)| cluster);
    if let Some(newest) = cluster(&sources[0]) {
        sources.retain(|source| cluster(source) == Some(newest));
    }
    Ok(sources)
}

/// The directory that a command reads if it needs only one: the newest that [`open_all`] would open. A file stands for itself.
pub(crate) fn newest(path: &Path) -> Result<PathBuf> {
    if path.is_file() {
        return Ok(path.to_owned());
    }
    let newest = paths(path)?.swap_remove(0);
    if newest != path {
        note!("reading {}", newest.display());
        note_earlier_logs(path);
    }
    Ok(newest)
}

/// Opens the newest generation from which a replay can reach `target`. If none can, the oldest one explains best why.
///
/// If that is not the newest generation, this also returns the path of the newest, which has later records.
pub(crate) fn pick(path: &Path, target: Target) -> Result<(Source, Option<PathBuf>)> {
    let mut sources = open_all(path)?;
    let mut index = 0;
    while index + 1 < sources.len() && !state::has_base(&sources[index], target)? {
        note!(
            "{} has no usable state at or before {target}",
            sources[index].path().display()
        );
        index += 1;
    }
    let skipped = (index > 0).then(|| sources[0].path().to_owned());
    let source = sources.swap_remove(index);
    if source.path() != path {
        note!("reading {}", source.path().display());
    }
    note_earlier_logs(path);
    Ok((source, skipped))
}

/// Only the operator knows which log is wanted.
fn note_earlier_logs(path: &Path) {
    for earlier in earlier_logs(path) {
        note!(
            "{} is the backup of an earlier log, and is not included",
            earlier.display()
        );
    }
}

/// The backups that `fetch` has put aside for the backup or the backup's folder at `path`, the newest first.
pub(crate) fn earlier_logs(path: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    // The components drop a trailing slash.
    for current in [PathBuf::from_iter(path.components()), path.join(CURRENT)] {
        let (Some(folder), Some(name)) = (current.parent(), current.file_name()) else {
            continue;
        };
        for entry in Path::new(".")
            .join(folder)
            .read_dir()
            .into_iter()
            .flatten()
            .flatten()
        {
            let sibling = folder.join(entry.file_name());
            // The older generations of such a backup have one more extension.
            let is_dated = sibling
                .extension()
                .is_some_and(|end| end.as_bytes().starts_with(b"until-"));
            if is_dated && sibling.file_stem() == Some(name) {
                found.push(sibling);
            }
        }
    }
    found.sort_by(|a, b| b.cmp(a));
    found
}

fn paths(typed: &Path) -> Result<Vec<PathBuf>> {
    let has_log = exists(&typed.join(CONTROL_NAME))? || exists(&typed.join(Dir::Wal.path()))?;
    if has_log && !marker::exists(typed)? {
        return Ok(vec![typed.to_owned()]);
    }
    let mut found = backups_named(typed)?;
    if found.is_empty() {
        found = backups_named(&typed.join(CURRENT))?;
    }
    if found.is_empty() {
        found.push(typed.to_owned());
    }
    Ok(found)
}

fn backups_named(current: &Path) -> Result<Vec<PathBuf>> {
    // This drops a trailing slash.
    let current = PathBuf::from_iter(current.components());
    let [new, previous] = GENERATIONS.map(|generation| current.with_added_extension(generation));
    let newest = if is_amid_renewal(&current)? { new } else { current };
    let mut found = Vec::new();
    for dir in [newest, previous] {
        // A path such as `.` has no name to extend, so both are the same.
        if marker::exists(&dir)? && !found.contains(&dir) {
            found.push(dir);
        }
    }
    Ok(found)
}

/// Whether a renewal was killed between its two renames, which leaves the newest records in `DIR.new`.
///
/// `DIR.previous` is the evidence, because `--new-log` moves it away before `DIR`.
pub(crate) fn is_amid_renewal(dir: &Path) -> Result<bool> {
    let [new, previous] = GENERATIONS.map(|generation| dir.with_added_extension(generation));
    Ok(!exists(dir)? && exists(&previous)? && marker::exists(&new)? && exists(&new.join(CONTROL_NAME))?)
}
