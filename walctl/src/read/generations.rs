//! Finds the copies behind a path that an operator has typed.
//!
//! `fetch --renew-after` keeps two *generations* of a backup: `DIR`, and `DIR.previous`, which ends where `DIR` begins or
//! a little later. In an incident, the operator should not have to know which one has the wanted moment.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use idem_wal::control::CONTROL_NAME;
use idem_wal::storage::Dir;

use crate::read::marker;
use crate::read::permissions;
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
    let generations = Generations::of(path)?;
    let newest = Source::directory(&generations.newest)?;
    let previous = generations.open_previous(&newest)?;
    Ok(Vec::from_iter([newest].into_iter().chain(previous)))
}

/// The directory that a command reads if it needs only one: the newest that [`open_all`] would open. A file stands for itself.
pub(crate) fn newest(path: &Path) -> Result<PathBuf> {
    if path.is_file() {
        return Ok(path.to_owned());
    }
    let newest = Generations::of(path)?.newest;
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
    let generations = Generations::of(path)?;
    // A forbidden file would pass for damage, and the restore would take the older generation, or offer to accept a loss.
    permissions::check_readable(&generations.newest)?;
    let (mut source, mut skipped) = (Source::directory(&generations.newest)?, None);
    // The older generation may be unreadable, which matters only if the restore needs it.
    let previous = generations.open_previous(&source);
    if !matches!(previous, Ok(None)) && !state::has_base(&source, target)? {
        note!(
            "{} has no usable state at or before {target}",
            source.path().display()
        );
        skipped = Some(generations.newest);
        source = previous?.expect("the condition excludes None");
        permissions::check_readable(source.path())?;
    }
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

/// The directories behind one path.
struct Generations {
    newest: PathBuf,
    /// The place of the older generation, which may be missing or unreadable.
    previous: Option<PathBuf>,
}

impl Generations {
    fn of(typed: &Path) -> Result<Generations> {
        let has_log = exists(&typed.join(CONTROL_NAME))? || exists(&typed.join(Dir::Wal.path()))?;
        if !has_log || marker::exists(typed)? {
            for current in [typed, &typed.join(CURRENT)] {
                if let Some(found) = Generations::of_backup(current)? {
                    return Ok(found);
                }
            }
        }
        Ok(Generations {
            newest: typed.to_owned(),
            previous: None,
        })
    }

    fn of_backup(current: &Path) -> Result<Option<Generations>> {
        // This drops a trailing slash.
        let current = PathBuf::from_iter(current.components());
        let [new, previous] = GENERATIONS.map(|generation| current.with_added_extension(generation));
        let newest = if is_amid_renewal(&current)? { new } else { current };
        if marker::exists(&newest)? {
            // A path such as `.` has no name to extend, so both are the same.
            let previous = (previous != newest).then_some(previous);
            return Ok(Some(Generations { newest, previous }));
        }
        Ok(marker::exists(&previous)?.then_some(Generations {
            newest: previous,
            previous: None,
        }))
    }

    fn open_previous(&self, newest: &Source) -> Result<Option<Source>> {
        let previous = match &self.previous {
            Some(path) if marker::exists(path)? => Source::directory(path)?,
            _ => return Ok(None),
        };
        // An operator may have begun a backup of another log under the old name.
        let cluster = |source: &Source| source.identity().map(|(cluster, _)| cluster);
        let is_same_log = cluster(newest).is_none() || cluster(newest) == cluster(&previous);
        if !is_same_log {
            // A control file that is forbidden has no id either.
            permissions::check_readable(previous.path())?;
        }
        Ok(is_same_log.then_some(previous))
    }
}

/// Whether a renewal was killed between its two renames, which leaves the newest records in `DIR.new`.
///
/// `DIR.previous` is the evidence, because `--new-log` moves it away before `DIR`.
pub(crate) fn is_amid_renewal(dir: &Path) -> Result<bool> {
    let [new, previous] = GENERATIONS.map(|generation| dir.with_added_extension(generation));
    Ok(!exists(dir)? && exists(&previous)? && marker::exists(&new)? && exists(&new.join(CONTROL_NAME))?)
}
