//! Lets `walctl restore` and `walctl repair` change many files of a data directory as one step.
//!
//! A half-written directory can look like an empty or a shorter log, and a server would then let operations run again.
//! Building the directory elsewhere and renaming it would avoid that, but a data directory is often a mount point.
//! Both commands therefore work in place, under the directory's lock, and keep a *journal* in the file `unfinished`.
//!
//! ```text
//! restore:  Restoring ─────────────────────────────▶ no journal
//! repair:   Staging ─▶ Retiring ─▶ Installing ─────▶ no journal
//! ```
//!
//! | step | the command | after a crash, the next run |
//! |---|---|---|
//! | `Restoring` | writes into a directory that had no record | removes all but the finished result files, and begins again |
//! | `Staging` | writes new files under [temporary names](Staged) | removes them, which gives the old directory |
//! | `Retiring` | moves the listed old files to a folder in `diverged/` | moves the rest, and continues |
//! | `Installing` | renames the staged files | renames the rest |
//!
//! # Why a crash loses nothing
//!
//! 1. **No server starts while the journal exists.** The journal is durable before the first change, and is removed
//!    after the last change is durable. A server thus sees the old directory or the new one.
//! 2. **A step begins only when the previous one is durable.** The writers sync their files. This module then syncs
//!    every directory, and replaces the journal atomically. The change to `Retiring` is the commit.
//! 3. **Each step can be repeated.** An old and a new file can have the same name, so retiring and installing are
//!    separate steps: during `Retiring` that name is the old file, and during `Installing` it is the new one.
//! 4. **A run first syncs the journal that it finds.** A killed run can leave a step that is visible but not durable.
//!    If a power loss took `Installing` back, the next run would retire a new file over the saved old one.
//! 5. **No old file is removed.** A restore removes only files in a directory that it has found without a record.
//!
//! A server syncs the directory before its first write, so a removed journal cannot return after that server has served.

use std::io;

use idem_protocol::names::RAFT_NAME;

use crate::control::CONTROL_NAME;
use crate::error::WriteError;
use crate::storage::durable::{read_exact_or_end, replace_file};
use crate::storage::{Dir, Staged, Storage, StorageFile};

/// The journal's name in the data directory.
pub const JOURNAL_NAME: &str = "unfinished";
/// The name of a journal that is being written. It has no meaning.
pub const JOURNAL_TEMPORARY: &str = "unfinished.tmp";

/// This suffices for a million retired files.
const JOURNAL_BYTES_MAX: u64 = 1 << 26;

/// The directories that hold a log. `diverged/` is not a part of it.
const LOG_DIRS: [Dir; 5] = [Dir::Wal, Dir::Snap, Dir::Results, Dir::Index, Dir::Root];

/// How far a command has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A restore is writing.
    Restoring,
    /// A repair is writing, and has changed no old file.
    Staging,
    /// A repair has committed, and is moving the old files away.
    Retiring,
    /// A repair is renaming the new files.
    Installing,
}

impl Step {
    const ALL: [Step; 4] = [Step::Restoring, Step::Staging, Step::Retiring, Step::Installing];

    fn word(self) -> &'static str {
        match self {
            Step::Restoring => "restoring",
            Step::Staging => "staging",
            Step::Retiring => "retiring",
            Step::Installing => "installing",
        }
    }
}

/// The contents of the journal. Its text has the step, the folder, a line per old file, an empty line and the command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Journal {
    /// The step that is in progress.
    pub step: Step,
    /// The shell command that finishes the work.
    pub command: String,
    folder: String,
    old: Vec<(Dir, String)>,
}

impl Journal {
    /// Returns `None` only if the directory certainly has no journal.
    pub fn read(storage: &impl Storage) -> io::Result<Option<Journal>> {
        let file = match storage.open(Dir::Root, JOURNAL_NAME) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let length = usize::try_from(file.len()?.min(JOURNAL_BYTES_MAX)).expect("the limit fits");
        let mut bytes = vec![0; length];
        read_exact_or_end(&file, 0, &mut bytes)?;
        let journal = str::from_utf8(&bytes).ok().and_then(Journal::decode);
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "it is not a journal of walctl");
        journal.map(Some).ok_or_else(invalid)
    }

    fn new(step: Step, command: &str) -> Journal {
        Journal {
            step,
            command: command.to_owned(),
            folder: "none".to_owned(),
            old: Vec::new(),
        }
    }

    fn encode(&self) -> String {
        let old = String::from_iter(self.old.iter().map(|(dir, name)| dir.join(name) + "\n"));
        format!("{}\n{}\n{old}\n{}\n", self.step.word(), self.folder, self.command)
    }

    fn decode(text: &str) -> Option<Journal> {
        let (head, command) = text.split_once("\n\n")?;
        let mut lines = head.lines();
        let word = lines.next()?;
        let folder = lines.next().filter(|folder| is_plain_name(folder))?;
        let old_file = |line: &str| {
            let (path, name) = line.split_once('/').unwrap_or(("", line));
            let dir = LOG_DIRS.into_iter().find(|dir| dir.path() == path)?;
            is_plain_name(name).then(|| (dir, name.to_owned()))
        };
        Some(Journal {
            step: Step::ALL.into_iter().find(|step| step.word() == word)?,
            command: command.strip_suffix('\n')?.to_owned(),
            folder: folder.to_owned(),
            old: lines.map(old_file).collect::<Option<_>>()?,
        })
    }

    /// Makes everything so far durable, and then the journal.
    fn write(&self, storage: &impl Storage) -> io::Result<()> {
        sync_all(storage)?;
        let text = self.encode();
        replace_file(
            storage,
            Dir::Root,
            JOURNAL_NAME,
            JOURNAL_TEMPORARY,
            text.as_bytes(),
        )
        .map_err(|error| match error {
            WriteError::Retry(error) => error,
            WriteError::Fatal(fatal) => io::Error::other(fatal),
        })
    }
}

/// Root can run a repair in a directory that another user can write, so a journal must not lead out of that directory.
fn is_plain_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains(['/', '\n'])
}

/// The reason why no program may use the directory, with the next step. `None` if it has no journal.
pub fn refusal(storage: &impl Storage) -> Option<String> {
    let path = storage.describe(Dir::Root, JOURNAL_NAME);
    match Journal::read(storage) {
        Ok(None) => None,
        Ok(Some(journal)) => Some(format!(
            "{path} shows that walctl has not finished its work in this directory.\n\
             Next: wait for this command, or repeat it:\n  {}",
            journal.command
        )),
        Err(error) => Some(format!(
            "cannot read {path}, which marks an unfinished restore or repair: {error}.\n\
             Next: check the permissions and the disk, and repeat that command. If the file stays unreadable, \
             run walctl restore into an empty directory."
        )),
    }
}

/// Marks the directory as unfinished, and removes the work of an earlier restore, apart from the result files that `keeps` accepts.
///
/// The caller has checked that the directory has no record, or has a journal at [`Step::Restoring`].
pub fn begin_restore(storage: &impl Storage, command: &str, keeps: impl Fn(&str) -> bool) -> io::Result<()> {
    Journal::new(Step::Restoring, command).write(storage)?;
    for dir in LOG_DIRS {
        for name in storage.list(dir)? {
            let is_stale = match dir {
                Dir::Root => name.starts_with(CONTROL_NAME) || name == RAFT_NAME,
                Dir::Results => !keeps(&name),
                _ => true,
            };
            if is_stale {
                storage.remove(dir, &name)?;
            }
        }
    }
    Ok(())
}

/// Lets servers start. The caller has synced each file that it has written.
pub fn finish_restore(storage: &impl Storage) -> io::Result<()> {
    remove_journal(storage)
}

/// Marks the directory as unfinished, and returns the storage for the new files. The directory must have no journal.
pub fn begin_repair<S: Storage>(storage: &S, command: &str) -> io::Result<Staged<S>> {
    // A damaged disk can bring back the files of an earlier repair, and the commit would install them.
    remove_staged(storage)?;
    Journal::new(Step::Staging, command).write(storage)?;
    Ok(Staged(storage.clone()))
}

/// Moves the files `old` to `diverged/<folder>`, and installs the staged files, which the caller has synced.
///
/// `old` must include each file that has the name of a staged one. After an error, [`resume_repair`] decides the outcome.
pub fn commit_repair(
    storage: &impl Storage,
    command: &str,
    folder: &str,
    mut old: Vec<(Dir, String)>,
) -> io::Result<()> {
    assert!(is_plain_name(folder), "the journal can hold the folder's name");
    // No program of this project creates other names, so they replace no staged file.
    old.retain(|(_, name)| is_plain_name(name));
    let journal = Journal {
        folder: folder.to_owned(),
        old,
        ..Journal::new(Step::Retiring, command)
    };
    journal.write(storage)?;
    resume_repair(storage, journal)
}

/// Undoes a repair that has not committed, and completes one that has.
///
/// # Panics
/// If the journal is that of a restore.
pub fn resume_repair(storage: &impl Storage, mut journal: Journal) -> io::Result<()> {
    storage.sync_dir(Dir::Root)?;
    match journal.step {
        Step::Restoring => panic!("only a restore can finish a restore"),
        Step::Staging => remove_staged(storage)?,
        Step::Retiring => {
            retire(storage, &journal)?;
            journal.step = Step::Installing;
            journal.write(storage)?;
            install(storage)?;
        }
        Step::Installing => install(storage)?,
    }
    remove_journal(storage)
}

fn retire(storage: &impl Storage, journal: &Journal) -> io::Result<()> {
    for dir in LOG_DIRS {
        let present = storage.list(dir)?;
        for (_, name) in journal.old.iter().filter(|(of, _)| *of == dir) {
            if present.binary_search(name).is_ok() {
                let path = format!("{}/{}", journal.folder, dir.join(name));
                storage.move_to_diverged(dir, name, &path)?;
            }
        }
    }
    Ok(())
}

fn install(storage: &impl Storage) -> io::Result<()> {
    let staged = Staged(storage.clone());
    for dir in LOG_DIRS {
        for name in staged.list(dir)? {
            staged.install(dir, &name)?;
        }
    }
    Ok(())
}

fn remove_staged(storage: &impl Storage) -> io::Result<()> {
    let staged = Staged(storage.clone());
    for dir in LOG_DIRS {
        for name in staged.list(dir)? {
            staged.remove(dir, &name)?;
        }
    }
    Ok(())
}

fn remove_journal(storage: &impl Storage) -> io::Result<()> {
    sync_all(storage)?;
    storage.remove(Dir::Root, JOURNAL_NAME)?;
    storage.sync_dir(Dir::Root)
}

fn sync_all(storage: &impl Storage) -> io::Result<()> {
    let present = storage.list(Dir::Root)?;
    for dir in LOG_DIRS {
        if dir == Dir::Root || present.iter().any(|name| name == dir.path()) {
            storage.sync_dir(dir)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_cannot_lead_out_of_its_directory() {
        let text =
            |folder: &str, file: &str| format!("retiring\n{folder}\n{file}\n\nwalctl repair 'a\n\nb'\n");
        let valid = text("repair-1", "wal/0.wal");
        assert_eq!(Journal::decode(&valid).unwrap().encode(), valid);
        for (folder, file) in [
            ("..", "control"),
            ("a/b", "control"),
            ("a", "../x"),
            ("a", "wal/../../x"),
        ] {
            assert_eq!(Journal::decode(&text(folder, file)), None, "{folder} {file}");
        }
    }
}
