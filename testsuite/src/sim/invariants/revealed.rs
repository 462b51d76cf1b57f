//! The part of the log that replies have revealed. The cluster must never take it back.

use std::collections::BTreeMap;

use idem_protocol::Lsn;
use idem_protocol::idem::IdemState;
use idem_protocol::shard::{Change, MoveStep, Ownership};
use idem_protocol::slot::slot;
use idem_protocol::wal::{RawRecord, Record, scan};

use crate::sim::clients::{Answer, Reply};

/// One record of a key.
#[derive(Debug, Default)]
pub(super) struct Version {
    pub(super) end: Lsn,
    pub(super) owner: String,
    pub(super) is_completed: bool,
    pub(super) deadline_ms: u64,
    pub(super) hold_until_ms: Option<u64>,
    /// The TTL that a kept record stores for its result.
    pub(super) kept_ttl_ms: Option<u64>,
    pub(super) time_ms: u64,
    /// The record is a copy from another shard.
    pub(super) is_imported: bool,
    /// IDEMMERGE has written the record.
    pub(super) is_merged: bool,
    /// A move, a DEL or an ABORT has removed the key, or an ABORT has released it.
    pub(super) is_removed: bool,
}

impl Version {
    /// Whether a node whose newest record of the key is this one can give `reply`.
    pub(super) fn explains(&self, reply: &Reply) -> bool {
        let command = &reply.request.command;
        match &reply.answer {
            Answer::Aborted => self.is_removed && self.owner == command.owner,
            Answer::Deleted => self.is_removed,
            answer if self.is_removed => *answer == Answer::Absent,
            Answer::Abandoned { owner } => !self.is_completed && self.owner == *owner,
            Answer::Acquired | Answer::Granted { .. } | Answer::Extended => {
                !self.is_completed && self.owner == command.owner
            }
            Answer::Prolonged => self.is_completed,
            Answer::Pending => !self.is_completed,
            Answer::Completed { owner } => self.is_completed && self.owner == *owner,
            Answer::Absent => command.expires,
            Answer::Found {
                owner,
                is_completed,
                deadline_ms,
            } => (owner, *is_completed, *deadline_ms) == (&self.owner, self.is_completed, self.deadline_ms),
        }
    }
}

#[derive(Default)]
pub(super) struct Revealed {
    pub(super) log: Vec<u8>,
    /// The time of its last record.
    pub(super) time_ms: u64,
    /// The length that the primary of each epoch has revealed.
    pub(super) lengths: BTreeMap<u64, usize>,
    pub(super) ownership: Option<Ownership>,
    keys: BTreeMap<Vec<u8>, Vec<Version>>,
}

impl Revealed {
    pub(super) fn versions(&self, key: &str) -> &[Version] {
        self.keys.get(key.as_bytes()).map_or(&[], Vec::as_slice)
    }

    pub(super) fn extend(&mut self, prefix: &[u8], epoch: u64) {
        let length = self.lengths.entry(epoch).or_default();
        *length = prefix.len().max(*length);
        let new = prefix.get(self.log.len()..).unwrap_or_default();
        self.log.extend_from_slice(new);
        for (_, raw) in scan::records(new) {
            self.time_ms = raw.time.get();
            self.add(&raw, raw.decode().expect("an engine has applied the record"));
        }
    }

    fn add(&mut self, raw: &RawRecord<'_>, record: Record<'_>) {
        let end = raw.end();
        let removed = || Version {
            end,
            is_removed: true,
            ..Version::default()
        };
        let (key, version) = match record {
            Record::Transaction { records } => {
                return records.iter().for_each(|(_, part)| self.add(raw, part));
            }
            Record::IdempotencyPut {
                key,
                deadline,
                record,
                is_merged,
            } => {
                let import = self
                    .ownership
                    .as_ref()
                    .and_then(|own| own.move_at(&[MoveStep::Importing]));
                let version = Version {
                    end,
                    owner: String::from_utf8_lossy(record.owner).into_owned(),
                    is_completed: record.state == IdemState::Completed,
                    deadline_ms: deadline.get(),
                    is_imported: import.is_some_and(|open| open.slots.contains(slot(key))),
                    is_merged,
                    hold_until_ms: record.state.hold_until_ms(),
                    kept_ttl_ms: record.state.kept().map(|kept| kept.ttl_ms),
                    time_ms: raw.time.get(),
                    is_removed: record.state == IdemState::Aborted || record.state.is_released(),
                };
                (key, version)
            }
            Record::Delete { key, .. } => (key, removed()),
            Record::Ownership { body } => {
                self.ownership = Ownership::decode(body).ok();
                // The items of an earlier stay have left without a record of their own.
                let begun = self
                    .ownership
                    .as_ref()
                    .filter(|own| own.change == Change::Importing);
                if let Some(open) = begun.and_then(|own| own.open.as_ref()) {
                    let hidden = self
                        .keys
                        .iter_mut()
                        .filter(|(key, _)| open.slots.contains(slot(key)));
                    hidden.for_each(|(_, versions)| versions.push(removed()));
                }
                return;
            }
            _ => return,
        };
        self.keys.entry(key.to_vec()).or_default().push(version);
    }
}
