//! Finds the keys under which the source and the servers have the same attempt, but another result.
//!
//! One attempt stores one result, so an operator has corrected or erased it on one side, with `idemctl replace`. A restore can
//! undo that. The operation has not run twice, and a merge never replaces a result. These keys change the exit code only if
//! the servers have [lost](super::lost_writes) the correction.
//!
//! IDEMMERGE answers `unchanged` for such a key, so walctl reads it. Every run finds the keys again, so unlike the
//! [list of duplicates](super::audit), this one need not survive a kill. It has no results, because one of the two may be erased.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use idem_cli::text::Escaped;
use idem_protocol::idem::IdemRecord;

use super::audit::dated_name;
use super::connection::bytes_of;
use super::offers::Offer;
use super::target::Target;
use crate::terminal::exit::{Context, Result};
use crate::terminal::output::{Output, note, object};

#[derive(Default)]
pub(super) struct Corrections {
    keys: BTreeSet<(u8, Box<[u8]>)>,
    /// A read has failed, so further keys may have a correction.
    is_incomplete: bool,
}

pub(super) fn is_correction(found: IdemRecord<'_>, offered: IdemRecord<'_>) -> bool {
    let is_same_attempt =
        (found.state, found.fingerprint, found.owner) == (offered.state, offered.fingerprint, offered.owner);
    is_same_attempt && found.result != offered.result
}

impl Corrections {
    /// Whether the two results of this database and key differ, or a failed read has hidden that.
    pub(super) fn may_have(&self, name: &(u8, Box<[u8]>)) -> bool {
        self.is_incomplete || self.keys.contains(name)
    }

    /// Compares results that the servers have answered with `unchanged`. A user who may not read them can still merge.
    pub(super) fn compare(&mut self, offers: &[Offer], target: &mut Target) {
        if self.is_incomplete {
            return;
        }
        let compared = target.read_each(offers, Offer::place, &["GET"], |offer, replies, _| {
            let found = bytes_of(&replies[0]).and_then(|bytes| IdemRecord::decode_stored(bytes).ok());
            found
                .is_some_and(|found| is_correction(found, offer.record()))
                .then(|| (offer.db, offer.key.clone()))
        });
        match compared {
            Ok(found) => self.keys.extend(found.into_iter().flatten()),
            Err(error) => {
                note!("cannot compare the results, so further corrections and erasures are unknown: {error}");
                self.is_incomplete = true;
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn is_complete(&self) -> bool {
        !self.is_incomplete
    }

    /// Prints the keys, and writes them to a new file in `dir`. Returns its path, or `None` without keys.
    pub(super) fn finish(&self, dir: &Path, out: &mut Output) -> Result<Option<PathBuf>> {
        let mut lines = String::new();
        for (db, key) in &self.keys {
            let key = Escaped(key);
            let entry = object! { finding: "correction", db: db, key: key };
            out.json_or_text(&entry, format_args!("corrected or erased: {key} (database {db})"))?;
            lines += &format!("{}\n", serde_json::json!(entry));
        }
        if lines.is_empty() {
            return Ok(None);
        }
        let path = dir.join(dated_name("corrections"));
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path);
        file.and_then(|mut file| file.write_all(lines.as_bytes()))
            .context(path.display())?;
        Ok(Some(path))
    }
}
