//! The list of operations that may have run twice: a file with one JSON object per line. A finished list gets a dated name.

use std::collections::HashSet;
use std::fmt::{self, Display};
use std::fs::{self, File, OpenOptions};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use idem_cli::text::Escaped;
use idem_protocol::idem::IdemRecord;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::terminal::exit::{Context, Error, Result};
use crate::terminal::output::Output;
use crate::write::output_guard;

/// One attempt of an operation.
#[derive(Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub(super) state: &'a [u8],
    pub(super) fingerprint: &'a [u8],
    pub(super) owner: &'a [u8],
}

impl<'a> From<IdemRecord<'a>> for Attempt<'a> {
    fn from(record: IdemRecord<'a>) -> Attempt<'a> {
        Attempt {
            state: record.state.word().as_bytes(),
            fingerprint: record.fingerprint,
            owner: record.owner,
        }
    }
}

/// A key under which the source and the server have different attempts.
pub(super) struct Finding<'a> {
    pub(super) db: u8,
    pub(super) key: &'a [u8],
    pub(super) offered: Attempt<'a>,
    /// `None` if the server has another value, or cannot read its result.
    pub(super) found: Option<Attempt<'a>>,
    /// The offer replaces the server's attempt.
    pub(super) is_replaced: bool,
}

/// Takes the findings of a check that may run before the list is open.
pub(super) type Listing<'a> = &'a mut dyn FnMut(&Finding<'_>) -> Result<()>;

/// A line of the file. Bytes have the notation of all commands.
#[derive(Serialize, Deserialize)]
struct Entry {
    db: u8,
    key: String,
    source: ListedAttempt,
    server: Option<ListedAttempt>,
    replaced: bool,
}

#[derive(Serialize, Deserialize)]
struct ListedAttempt {
    state: String,
    fingerprint: String,
    owner: String,
}

pub(super) struct Audit {
    path: PathBuf,
    file: BufWriter<File>,
    has_unsynced: bool,
    /// A hash of each listed pair of attempts. A repeated offer finds the same pair again.
    listed: HashSet<u64>,
    hasher: RandomState,
    other_values: usize,
}

impl Audit {
    /// Opens the unfinished list at `path`, or begins it.
    pub(super) fn open(path: PathBuf) -> Result<Audit> {
        let cannot = |error: io::Error| {
            Error::failed(format!(
                "cannot write the list {}: {error}; nothing was changed. Pass --list-dir",
                path.display()
            ))
        };
        let file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .mode(0o600)
            .open(&path)
            .map_err(cannot)?;
        if file.try_lock().is_err() {
            return Err(Error::failed(format!(
                "another merge of this source uses {}; wait for its end",
                path.display()
            )));
        }
        File::open(path.parent().unwrap_or(&path))
            .and_then(|dir| dir.sync_all())
            .map_err(cannot)?;
        let mut audit = Audit {
            file: BufWriter::new(file),
            path,
            has_unsynced: true,
            listed: HashSet::new(),
            hasher: RandomState::new(),
            other_values: 0,
        };
        let (mut listed, mut other_values) = (HashSet::new(), 0);
        let valid_bytes = audit.each_entry(|entry| {
            listed.insert(audit.hash(entry));
            other_values += usize::from(entry.server.is_none());
            Ok(())
        })?;
        (audit.listed, audit.other_values) = (listed, other_values);
        // A kill can tear the last line. It was not synced, so its attempt is still on the server.
        audit
            .file
            .get_ref()
            .set_len(valid_bytes)
            .context(audit.path.display())?;
        Ok(audit)
    }

    pub(super) fn len(&self) -> usize {
        self.listed.len()
    }

    /// The entries for which the server has no readable IDEM record.
    pub(super) fn other_values(&self) -> usize {
        self.other_values
    }

    /// Appends an entry, which is durable only after [`Audit::sync`].
    pub(super) fn add(&mut self, finding: &Finding<'_>) -> Result<()> {
        let entry = Entry {
            db: finding.db,
            key: Escaped(finding.key).to_string(),
            source: finding.offered.into(),
            server: finding.found.map(ListedAttempt::from),
            replaced: finding.is_replaced,
        };
        if self.listed.insert(self.hash(&entry)) {
            self.other_values += usize::from(entry.server.is_none());
            self.has_unsynced = true;
            serde_json::to_writer(&mut self.file, &entry).context(self.path.display())?;
            self.file.write_all(b"\n").context(self.path.display())?;
        }
        Ok(())
    }

    pub(super) fn sync(&mut self) -> Result<()> {
        if self.has_unsynced {
            self.file.flush().context(self.path.display())?;
            self.file.get_ref().sync_data().context(self.path.display())?;
            self.has_unsynced = false;
        }
        Ok(())
    }

    /// Prints all entries. Returns the list's final path, or `None` if it is empty.
    pub(super) fn finish(mut self, out: &mut Output) -> Result<Option<PathBuf>> {
        if self.listed.is_empty() {
            fs::remove_file(&self.path).context(self.path.display())?;
            return Ok(None);
        }
        self.sync()?;
        self.each_entry(|entry| out.print(entry))?;
        let finished = self.path.with_file_name(dated_name("merge"));
        output_guard::publish(&self.path, &finished).context(finished.display())?;
        Ok(Some(finished))
    }

    fn hash(&self, entry: &Entry) -> u64 {
        // An attempt that completes before its replacement stays, so the list needs a second entry.
        let server = entry
            .server
            .as_ref()
            .map(|attempt| (&attempt.owner, &attempt.state));
        self.hasher
            .hash_one((entry.db, &entry.key, &entry.source.owner, server))
    }

    /// Visits the entries, and returns their length in bytes. Only the last line may be incomplete.
    fn each_entry(&self, mut visit: impl FnMut(&Entry) -> Result<()>) -> Result<u64> {
        let mut reader = BufReader::new(self.file.get_ref());
        reader.rewind().context(self.path.display())?;
        let mut valid_bytes = 0;
        let mut line = Vec::new();
        loop {
            line.clear();
            reader.read_until(b'\n', &mut line).context(self.path.display())?;
            if !line.ends_with(b"\n") {
                return Ok(valid_bytes);
            }
            let entry = serde_json::from_slice(&line).map_err(|error| {
                Error::failed(format!(
                    "{} has a damaged line at byte {valid_bytes}: {error}; delete that line, and repeat the command",
                    self.path.display()
                ))
            })?;
            visit(&entry)?;
            valid_bytes += line.len() as u64;
        }
    }
}

/// The name of a list that is finished now.
pub(super) fn dated_name(kind: &str) -> String {
    format!(
        "{kind}-{}.jsonl",
        Timestamp::now().strftime("%Y-%m-%dT%H%M%S%.3fZ")
    )
}

impl From<Attempt<'_>> for ListedAttempt {
    fn from(attempt: Attempt<'_>) -> ListedAttempt {
        ListedAttempt {
            state: Escaped(attempt.state).to_string(),
            fingerprint: Escaped(attempt.fingerprint).to_string(),
            owner: Escaped(attempt.owner).to_string(),
        }
    }
}

impl Display for ListedAttempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}, owner {}, fingerprint {}",
            self.state, self.owner, self.fingerprint
        )
    }
}

impl Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let finding = match self.server {
            Some(_) => "may have run twice",
            None => "not merged",
        };
        write!(
            f,
            "{finding}: {} (database {}); source: {}; server: ",
            self.key, self.db, self.source
        )?;
        match &self.server {
            Some(attempt) if self.replaced => write!(f, "{attempt}, now replaced"),
            Some(attempt) => write!(f, "{attempt}"),
            None => f.write_str("another value, or an unreadable result"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_torn_last_line_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("list");
        let line =
            r#"{"db":0,"key":"k","source":{"state":"s","fingerprint":"f","owner":"o"},"replaced":true}"#;
        fs::write(&path, format!("{line}\n{line}")).unwrap();
        assert_eq!(Audit::open(path.clone()).unwrap().len(), 1);
        assert_eq!(fs::read_to_string(&path).unwrap(), format!("{line}\n"));

        let damaged = format!("x\n{line}\n");
        fs::write(&path, &damaged).unwrap();
        assert!(Audit::open(path.clone()).is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), damaged);
    }

    #[test]
    fn an_attempt_that_completes_before_its_replacement_gets_a_second_entry() {
        let dir = tempfile::tempdir().unwrap();
        let mut audit = Audit::open(dir.path().join("list")).unwrap();
        let attempt = |state: &'static str, owner: &'static str| Attempt {
            state: state.as_bytes(),
            fingerprint: b"f",
            owner: owner.as_bytes(),
        };
        for (state, entries) in [("pending", 1), ("pending", 1), ("completed", 2)] {
            let finding = Finding {
                db: 0,
                key: b"k",
                offered: attempt("completed", "first"),
                found: Some(attempt(state, "second")),
                is_replaced: state == "pending",
            };
            audit.add(&finding).unwrap();
            assert_eq!(audit.len(), entries);
        }
    }
}
