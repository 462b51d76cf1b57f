//! Finds the writes that only a source has, and that a merge does not bring back.
//!
//! A merge adds IDEM records, and nothing else. If the servers have lost `MULTI; INCRBY; IDEM COMPLETE; EXEC`, the merge
//! restores the receipt without the balance. So walctl reads the *lost log*: the part of the source after its last record in
//! common with the servers.
//!
//! | a write in the lost log | counts |
//! |---|---|
//! | BEGIN, COMPLETE | only as the ABORT of an attempt that they replace, because the merge offers the key's last record |
//! | a retry that has postponed a sliding deadline | never, because the offer brings the later deadline back |
//! | ABORT, EXTEND, or a DEL, an EXPIRE or a PERSIST of an operation | while the servers have that attempt [without it](super::lost_changes) |
//! | a new result for a completed operation | while the servers have another result of that attempt |
//! | a flush of operations | never, because a restore leaves it out on purpose, and repeating it would remove later operations |
//! | any other write, such as SET, INCRBY, ONCE or LIMIT | unless both the old and the new value have expired |
//!
//! The last row ignores the servers' values. An equal value proves nothing, because another order can have added the same amount.
//!
//! An EXTEND, a DEL or a new deadline counts only if the servers have had a part of this log, and if the merge does not undo it.
//! Whether the servers should have the removed records is the question of [`left_out`](super::left_out).

use std::collections::BTreeMap;

use idem_cli::text::Escaped;
use idem_protocol::idem::IdemState;
use idem_protocol::wal::{DeleteReason, Record};
use idem_protocol::{Deadline, Lsn, UnixMs};
use idem_wal::recovery::advice::shell_quote;

use super::corrections::Corrections;
use super::lost_changes::{self, Attempt, Change};
use super::offers::Offers;
use super::omissions::{Omission, Reason};
use super::removals::is_lossy_flush;
use super::replay;
use super::selection::Selection;
use super::target::Target;
use crate::read::log::{Entry, Log, Part};
use crate::read::state::{State, idem_record};
use crate::terminal::exit::Result;

/// The verdict names this many keys.
const EXAMPLES_MAX: usize = 3;

/// The omissions for the log of `offers` from the lsn `from` on. `corrections` has the keys whose results differ.
pub(super) fn find(
    offers: &Offers<'_>,
    from: Lsn,
    selection: Selection<'_>,
    corrections: &Corrections,
    target: &mut Target,
) -> Vec<Omission> {
    if from >= offers.end().lsn {
        return Vec::new();
    }
    let mut scan = Scan {
        now: offers.now(),
        from,
        selection,
        corrections,
        other: Writes::default(),
        replaced: Writes::default(),
        changes: BTreeMap::new(),
        unreadable: Vec::new(),
    };
    let path = offers.source().path();
    if let Err(error) = scan.read(offers) {
        return vec![Omission::unreadable(format!("{}: {error}", path.display()))];
    }
    let mut omissions = Vec::from_iter(scan.unreadable.iter().map(Omission::unreadable));
    let missing = lost_changes::missing(&scan.changes, offers.clock_offset_ms(), target);
    let missing = missing.unwrap_or_else(|error| {
        let detail = format!(
            "walctl cannot check whether the servers have the source's changes of operations: {error}"
        );
        omissions.push(Omission::new(
            Reason::Unknown,
            detail,
            "Correct that, and repeat the command.",
        ));
        Vec::new()
    });
    let [mut aborted, mut extended, mut edited] = <[Writes; 3]>::default();
    for (key, change) in missing {
        let writes = match change {
            Change::Abort => &mut aborted,
            Change::Hold(_) => &mut extended,
            Change::Deadline(_) | Change::Deletion => &mut edited,
        };
        writes.add(Some(key));
    }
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
    omissions.extend(extended.omission(
        "extensions of holds that have not ended",
        "Wait until those attempts have finished or their holds have ended, and repeat the command.",
    ));
    omissions.extend(edited.omission(
        "deletions or new deadlines of operations",
        &format!("If they were not intended, add --undelete-since with a time before them. Otherwise repeat them on the servers, a deadline with PEXPIREAT; `{dump}` prints them."),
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
    /// The start of the lost log.
    from: Lsn,
    selection: Selection<'a>,
    corrections: &'a Corrections,
    other: Writes,
    replaced: Writes,
    /// The attempts whose last change no offer carries.
    changes: BTreeMap<Attempt, Change>,
    unreadable: Vec<String>,
}

impl Scan<'_> {
    fn read(&mut self, offers: &Offers<'_>) -> Result<()> {
        let (source, from) = (offers.source(), self.from);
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
        let old_owner = old.and_then(idem_record).map(|record| record.owner);
        let hits_operation = edits_result || old_owner.is_some();
        let now = self.now;
        let is_live = |deadline: Deadline| !deadline.has_expired(now);
        let was_live = old.map(|old| is_live(old.deadline()));
        let key = part.key().unwrap_or_default();
        let has_common_log = self.from > Lsn::ZERO;
        let edit_counts = has_common_log && !self.selection.undeletes(key, entry.raw.time);
        let attempt = |owner: Option<&[u8]>| Attempt {
            db: part.db,
            key: key.into(),
            owner: owner.map(Box::from),
        };
        let mut note_edit = |change, owner| {
            if edit_counts {
                self.changes.insert(attempt(owner), change);
            }
        };
        let counts = match (part.record, part.completed()) {
            (put, Some((_, deadline, record))) if edits_result => {
                note_edit(Change::Deadline(deadline), Some(record.owner));
                // `idemctl replace` and PERSIST log a result as a string.
                if matches!(put, Record::StringPut { .. })
                    && self.corrections.may_have(&(part.db, key.into()))
                {
                    self.replaced.add(Some(key));
                }
                false
            }
            (Record::IdempotencyPut { record, .. }, _) => {
                let is_running = |until_ms: &u64| has_common_log && *until_ms > now.get();
                let change = match record.state {
                    IdemState::Aborted | IdemState::Released(_) => Some(Change::Abort),
                    state => state.hold_until_ms().filter(is_running).map(Change::Hold),
                };
                self.changes.remove(&attempt(None));
                self.changes.remove(&attempt(Some(record.owner)));
                self.changes
                    .extend(change.map(|change| (attempt(Some(record.owner)), change)));
                // The servers do not let an offered attempt replace a pending one.
                if old_owner.is_some_and(|old| old != record.owner) {
                    self.changes.insert(attempt(old_owner), Change::Abort);
                }
                false
            }
            (Record::DeadlinePut { deadline, .. }, _) if hits_operation => {
                note_edit(Change::Deadline(deadline), old_owner);
                false
            }
            (Record::Delete { reason, .. }, _) if reason != DeleteReason::Command => false,
            (Record::Delete { .. }, _) if hits_operation => {
                note_edit(Change::Deletion, old_owner);
                false
            }
            (Record::FlushDb | Record::FlushAll, _) => !is_lossy_flush(entry),
            (Record::StringPut { deadline, .. } | Record::HashPut { deadline, .. }, _) => {
                is_live(deadline) || was_live == Some(true)
            }
            // A log in `diverged/` has no earlier state, so the old value can be unknown.
            (Record::DeadlinePut { deadline, .. }, _) => is_live(deadline) || was_live != Some(false),
            (Record::Delete { .. }, _) => was_live != Some(false),
            (
                Record::Tombstone { .. }
                | Record::Seal { .. }
                | Record::DropFile { .. }
                | Record::Transaction { .. }
                | Record::EpochStart { .. }
                | Record::Ownership { .. }
                | Record::Clock
                | Record::Horizon(_),
                _,
            ) => false,
        };
        if counts {
            self.other.add(part.key());
        }
    }
}
