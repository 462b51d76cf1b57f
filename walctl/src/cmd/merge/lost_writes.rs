//! Finds the writes that only a source has, and that a merge does not bring back.
//!
//! A merge adds IDEM records, and nothing else. If the servers have lost `MULTI; INCRBY; IDEM COMPLETE; EXEC`, the merge
//! restores the receipt without the balance. So walctl reads the *lost log*: the part of the source after its last record in
//! common with the servers.
//!
//! | a write in the lost log | counts |
//! |---|---|
//! | BEGIN, EXTEND, COMPLETE | never, because the merge offers the key's last record |
//! | ABORT | while the servers have that attempt as pending |
//! | a new result for a completed operation | while the servers have another result of that attempt |
//! | a DEL, an EXPIRE or a flush of operations | never, because [`left_out`](super::left_out) judges those |
//! | any other write, such as SET, INCRBY, ONCE or LIMIT | unless both the old and the new value have expired |
//!
//! The last row ignores the servers' values. An equal value proves nothing, because another order can have added the same amount.

use std::collections::BTreeMap;

use idem_cli::text::Escaped;
use idem_protocol::idem::IdemState;
use idem_protocol::idem::merge::Existing;
use idem_protocol::wal::{DeleteReason, Record};
use idem_protocol::{Deadline, Lsn, UnixMs};
use idem_wal::recovery::advice::shell_quote;

use super::comparison::each_existing;
use super::corrections::Corrections;
use super::offers::{BATCH_OFFERS_MAX, Offers};
use super::omissions::{Omission, Reason};
use super::removals::is_lossy_flush;
use super::replay;
use super::target::Target;
use crate::read::log::{Entry, Log, Part};
use crate::read::state::{State, idem_record};
use crate::terminal::exit::Result;

/// The verdict names this many keys.
const EXAMPLES_MAX: usize = 3;

/// A database and a key.
type Name = (u8, Box<[u8]>);

/// The omissions for the log of `offers` from the lsn `from` on. `corrections` has the keys whose results differ.
pub(super) fn find(
    offers: &Offers<'_>,
    from: Lsn,
    corrections: &Corrections,
    target: &mut Target,
) -> Vec<Omission> {
    if from >= offers.end().lsn {
        return Vec::new();
    }
    let mut scan = Scan {
        now: offers.now(),
        corrections,
        other: Writes::default(),
        replaced: Writes::default(),
        aborted: BTreeMap::new(),
        unreadable: Vec::new(),
    };
    let path = offers.source().path();
    if let Err(error) = scan.read(offers, from) {
        return vec![Omission::unreadable(format!("{}: {error}", path.display()))];
    }
    let mut omissions = Vec::from_iter(scan.unreadable.iter().map(Omission::unreadable));
    let aborted = scan.still_pending(target).unwrap_or_else(|error| {
        let detail = format!("walctl cannot check whether the servers have the source's aborts: {error}");
        omissions.push(Omission::new(
            Reason::Unknown,
            detail,
            "Correct that, and repeat the command.",
        ));
        Writes::default()
    });
    let dump = format!("walctl dump {} --from-lsn {from} --values", shell_quote(path));
    let repair_by_hand = format!(
        "`{dump}` prints the lost log. Repeat its other writes on the servers, as in \"Writes that a merge does not bring back\" in \
         undo-a-deletion.md."
    );
    omissions.extend(
        scan.other
            .omission("writes that are not IDEM records", &repair_by_hand),
    );
    omissions.extend(aborted.omission(
        "aborts of attempts that the servers have as pending",
        "Abort those attempts again with `idemctl resolve`, and repeat the command.",
    ));
    omissions.extend(scan.replaced.omission(
        "corrections or erasures of results",
        "Follow \"After a restore or a merge\" in correct-results.md, and repeat the command.",
    ));
    omissions
}

/// The lost writes of one kind.
#[derive(Default)]
struct Writes {
    count: u64,
    examples: Vec<String>,
}

impl Writes {
    /// `key` is `None` for a flush.
    fn add(&mut self, key: Option<&[u8]>) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            let example = key.map_or("a flush".to_owned(), |key| Escaped(key).to_string());
            if !self.examples.contains(&example) {
                self.examples.push(example);
            }
        }
    }

    fn omission(&self, kind: &str, next: &str) -> Option<Omission> {
        (self.count > 0).then(|| {
            let detail = format!(
                "the lost log has {kind}, which a merge does not bring back ({} in all), such as: {}",
                self.count,
                self.examples.join(", ")
            );
            Omission::new(Reason::WritesLeftOut, detail, next)
        })
    }
}

struct Scan<'a> {
    /// The time that the source's clock would show now.
    now: UnixMs,
    corrections: &'a Corrections,
    other: Writes,
    replaced: Writes,
    /// The owner of each key whose last transition is an ABORT.
    aborted: BTreeMap<Name, Box<[u8]>>,
    unreadable: Vec<String>,
}

impl Scan<'_> {
    fn read(&mut self, offers: &Offers<'_>, from: Lsn) -> Result<()> {
        let source = offers.source();
        let mut state = replay::base_near(source, from)?;
        // The source no longer has the start of the lost log, so any of these keys can be from there.
        if state.lsn > from {
            for (_, entry) in state.live() {
                if idem_record(entry).is_none() && !entry.deadline().has_expired(self.now) {
                    self.other.add(Some(entry.key()));
                }
            }
        }
        let mut log = Log::open(source, state.lsn..offers.end().lsn)?.salvage(true);
        while let Some(next) = log.next_record()? {
            match next {
                Ok(entry) if entry.raw.lsn < from => state.apply(&entry),
                Ok(entry) => self.apply(&mut state, &entry),
                Err(gap) if gap.loses_records() && gap.to.is_none_or(|to| to > from) => {
                    self.unreadable
                        .push(format!("{}: {gap}", source.path().display()));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn apply(&mut self, state: &mut State, entry: &Entry<'_>) {
        let mut follows_tombstone = false;
        state.apply_if(entry, |before, part| {
            self.note(before, entry, part, follows_tombstone);
            follows_tombstone = matches!(part.record, Record::Tombstone { .. });
            true
        });
    }

    /// A tombstone precedes each edit of a completed operation.
    fn note(&mut self, before: &State, entry: &Entry<'_>, part: &Part<'_>, edits_result: bool) {
        let old = part.key().and_then(|key| before.get(part.db, key));
        let hits_operation = edits_result || old.and_then(idem_record).is_some();
        let is_live = |deadline: Deadline| !deadline.has_expired(self.now);
        let was_live = old.map(|old| is_live(old.deadline()));
        let counts = match part.record {
            Record::IdempotencyPut { key, record, .. } => {
                let name = (part.db, key.into());
                match record.state {
                    IdemState::Aborted | IdemState::Released(_) => {
                        self.aborted.insert(name, record.owner.into())
                    }
                    _ => self.aborted.remove(&name),
                };
                false
            }
            // `idemctl replace` and PERSIST log a result as a string.
            Record::StringPut { key, .. } if edits_result && part.completed().is_some() => {
                if self.corrections.may_have(&(part.db, key.into())) {
                    self.replaced.add(Some(key));
                }
                false
            }
            Record::StringPut { deadline, .. } | Record::HashPut { deadline, .. } => {
                is_live(deadline) || was_live == Some(true)
            }
            // A log in `diverged/` has no earlier state, so the old value can be unknown.
            Record::DeadlinePut { deadline, .. } => {
                !hits_operation && (is_live(deadline) || was_live != Some(false))
            }
            Record::Delete { reason, .. } => {
                reason == DeleteReason::Command && !hits_operation && was_live != Some(false)
            }
            Record::FlushDb | Record::FlushAll => !is_lossy_flush(entry),
            Record::Tombstone { .. }
            | Record::Seal { .. }
            | Record::DropFile { .. }
            | Record::Transaction { .. }
            | Record::EpochStart { .. }
            | Record::Ownership { .. }
            | Record::Clock
            | Record::Horizon(_) => false,
        };
        if counts {
            self.other.add(part.key());
        }
    }

    /// The aborted attempts that the servers have as pending.
    fn still_pending(&self, target: &mut Target) -> Result<Writes> {
        let mut writes = Writes::default();
        for batch in Vec::from_iter(&self.aborted).chunks(BATCH_OFFERS_MAX) {
            let pending = each_existing(
                target,
                batch,
                |((db, key), _)| (*db, key),
                |&((_, key), owner), existing, _| match existing {
                    Existing::Record(found) if found.record.state.is_pending() => {
                        (found.record.owner == &**owner).then_some(key)
                    }
                    _ => None,
                },
            )?;
            pending
                .into_iter()
                .flatten()
                .for_each(|key| writes.add(Some(key)));
        }
        Ok(writes)
    }
}
