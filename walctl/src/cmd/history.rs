//! `walctl history`: prints the timeline of one key from the retained log.

use std::collections::BTreeSet;
use std::path::PathBuf;

use idem_cli::text::Escaped;
use idem_engine::Keyspace;
use idem_protocol::idem::{IdemRecord, IdemState};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{DeleteReason, RawRecord, Record, snapshot_name};
use idem_protocol::{Lsn, UnixMs};
use idem_wal::reader::snapshot;

use crate::read::extension::{is_extension, looks_postponed};
use crate::read::generations;
use crate::read::line::Line;
use crate::read::log::{Log, Part};
use crate::read::source::Source;
use crate::read::state::{State, idem_record, string};
use crate::read::verdict::GapPolicy;
use crate::terminal::exit::{Exit, Result, retry_if_overtaken};
use crate::terminal::output::{Output, note};
use crate::terminal::parse::{self, Bytes};

const HELP: &str = "\
Columns: lsn, time (UTC), event, database, details. If a client library has begun the attempt, the details name its worker's \
host and process id. A forgotten record names no worker, because its owner comes from the caller that has asked. A pending \
record ends with its name and its note, if it has them.

Events:
  acquired, completed, aborted  a successful IDEM BEGIN, COMPLETE or ABORT
  released                      an ABORT that left the operation's creation time for the next attempt
  forgotten                     a BEGIN found no record, but could not rule out an earlier attempt whose record is lost
  extended                      IDEM EXTEND moved the hold or the deadline; without the log before it: acquired
  postponed                     a retry found a sliding record, and moved its deadline
  merged                        walctl merge stored the record from another copy
  expired                       the log's time passed the deadline (there is no record)
  set, overwritten              a string was stored; overwritten: over an IDEM record
  fields_set                    a hash was stored
  deadline, persisted           the deadline was changed or removed
  rewritten                     a compaction logged the result again; without the log before it, also a new deadline
  deleted, evicted, flushed     the key was removed
  moved                         the key went to another shard
  stored                        the newest snapshot has this result, but the log of its COMPLETE is gone

Replies that change nothing, such as pending, abandoned and conflict, are not logged. For the key's current \
value, use walctl replay DIR --key KEY.

Example:
  walctl history /var/lib/idemd order:42 --values";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A data directory, backup or segment file.
    dir: PathBuf,
    /// The key.
    #[arg(value_parser = parse::bytes(), allow_hyphen_values = true)]
    key: Bytes,
    /// Only this database [default: all].
    #[arg(long, value_name = "N")]
    db: Option<u8>,
    /// Also print values, hash fields and stored results.
    #[arg(long)]
    values: bool,
    /// Skip damage and continue at the next valid record or frame.
    #[arg(long)]
    past_damage: bool,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let source = Source::at(&generations::newest(&args.dir)?)?;
    let first = source.first_lsn()?;
    let mut gaps = GapPolicy::new(&source, args.past_damage);
    let mut log = Log::open(&source, first..Lsn::MAX)?.salvage(gaps.skips);
    let mut timeline = KeyTimeline {
        args,
        keyspace: Keyspace::new(256, [0; 4]),
        databases: BTreeSet::new(),
        completed: BTreeSet::new(),
        after_tombstone: false,
    };
    while !out.is_closed()
        && let Some(next) = log.next_record()?
    {
        match next {
            Ok(entry) => {
                timeline.expire(&entry.raw, out)?;
                entry
                    .parts()
                    .try_for_each(|part| timeline.apply(&entry.raw, part, out))?;
            }
            Err(gap) => {
                // The key may have changed inside the gap, so its deadline is no longer known.
                timeline.keyspace.clear();
                gaps.handle(gap)?;
            }
        }
    }
    if first > Lsn::ZERO {
        retry_if_overtaken(|| timeline.print_stored(&source, out))?;
    }
    let dir = args.dir.display();
    let key = Escaped(&args.key.0);
    if timeline.databases.is_empty() {
        note!("found no record of the key {key}");
    }
    if first > Lsn::ZERO && !source.is_single_file() {
        note!(
            "the retained log starts at lsn {first}. For the current value: walctl replay {dir} --key {key}"
        );
    }
    Ok(gaps.finish())
}

/// Tracks the key's value, to detect expiries and flushes.
struct KeyTimeline<'a> {
    args: &'a Args,
    /// Holds only this key.
    keyspace: Keyspace,
    /// The databases in which the key has appeared.
    databases: BTreeSet<u8>,
    /// The databases in which the log has shown a result.
    completed: BTreeSet<u8>,
    /// The next record edits a completed record, even if the log has not shown that one.
    after_tombstone: bool,
}

impl KeyTimeline<'_> {
    /// Prints the results of the newest valid snapshot that the log has not shown.
    fn print_stored(&mut self, source: &Source, out: &mut Output) -> Result<()> {
        let args = self.args;
        let key = &self.args.key.0[..];
        for start in source.snapshots()?.into_iter().rev() {
            let mut state = State::new(source);
            let read = snapshot::read(source, &snapshot_name(start), None, &mut |raw, item| {
                if !matches!(item, SnapshotItem::Record(record) if record.key() != Some(key)) {
                    state.keyspace.load(raw.time, raw.db, item);
                }
            });
            let Ok(snapshot) = read else { continue };
            state.base = start;
            state.time = snapshot.trailer.log_time;
            let totals = state.each_key(Some(key), |found| {
                let record = IdemRecord::decode_stored(string(found.value));
                let is_result =
                    found.item.is_some() || record.is_ok_and(|record| record.state == IdemState::Completed);
                if !is_result
                    || args.db.is_some_and(|db| db != found.db)
                    || self.completed.contains(&found.db)
                {
                    return Ok(());
                }
                self.completed.insert(found.db);
                self.databases.insert(found.db);
                found.print(args.values, |mut line| {
                    line.event = Some("stored");
                    line.position = Some((snapshot.trailer.end_lsn, state.time));
                    out.print(&line)
                })
            })?;
            totals.report_lost_files();
            break;
        }
        Ok(())
    }

    /// Prints and removes the values that had expired when `next` was written, earliest first.
    fn expire(&mut self, next: &RawRecord<'_>, out: &mut Output) -> Result<()> {
        let key = &self.args.key.0;
        loop {
            let entries = self
                .databases
                .iter()
                .filter_map(|db| Some((*db, self.keyspace.get(*db, key)?)));
            let expired = entries.filter(|(_, entry)| entry.deadline().has_expired(next.time));
            let Some((db, entry)) = expired.min_by_key(|(_, entry)| entry.deadline().get()) else {
                return Ok(());
            };
            Line::with_value(
                db,
                key,
                entry.deadline(),
                Some(entry.value()),
                false,
                |mut line| {
                    line.event = Some("expired");
                    line.position = Some((next.lsn, UnixMs::new(entry.deadline().get())));
                    out.print(&line)
                },
            )?;
            let reason = DeleteReason::Command;
            self.keyspace
                .apply(next.lsn, next.time, db, &Record::Delete { reason, key });
        }
    }

    fn apply(&mut self, raw: &RawRecord<'_>, part: Part<'_>, out: &mut Output) -> Result<()> {
        let key = &self.args.key.0[..];
        if let Some(changed) = part.key() {
            if changed != key || self.args.db.is_some_and(|db| db != part.db) {
                return Ok(());
            }
            self.databases.insert(part.db);
        }
        for &db in self.databases.iter().filter(|db| part.changes_db(**db)) {
            if let Some(event) = self.event_name(db, &part.record, raw.time) {
                let mut line = Line::new(raw, part, self.args.values);
                line.event = Some(event);
                line.db = Some(db);
                line.key = Some(key);
                out.print(&line)?;
                if part.completed().is_some() {
                    self.completed.insert(db);
                }
            }
        }
        self.after_tombstone = matches!(part.record, Record::Tombstone { .. });
        let may_move = matches!(part.record, Record::Ownership { .. }) && self.keyspace.get(0, key).is_some();
        part.apply(raw, &mut self.keyspace);
        if may_move && self.keyspace.get(0, key).is_none() {
            let mut line = Line::new(raw, part, false);
            line.event = Some("moved");
            line.db = Some(0);
            line.key = Some(key);
            out.print(&line)?;
        }
        Ok(())
    }

    fn event_name(&self, db: u8, record: &Record<'_>, time: UnixMs) -> Option<&'static str> {
        let before = self.keyspace.get(db, &self.args.key.0);
        if let Some((_, deadline, put)) = Part::new(db, *record).completed()
            && before.map_or(self.after_tombstone, |before| {
                idem_record(before) == Some(put) && (self.after_tombstone || before.item().is_none())
            })
        {
            return Some(match before {
                _ if deadline.is_none() => "persisted",
                Some(before) if before.deadline() != deadline => "deadline",
                _ => "rewritten",
            });
        }
        Some(match record {
            Record::IdempotencyPut { is_merged: true, .. } => "merged",
            Record::IdempotencyPut { record, deadline, .. }
                if let Some(before) = before
                    && is_extension(before, *record, *deadline, time) =>
            {
                // EXTEND can move only the hold of a sliding record.
                match record.state.slides() && before.deadline() != *deadline {
                    true => "postponed",
                    false => "extended",
                }
            }
            Record::IdempotencyPut { record, deadline, .. } if looks_postponed(*record, *deadline, time) => {
                "postponed"
            }
            Record::IdempotencyPut { record, .. } => match record.state {
                state if state.is_forgotten() => "forgotten",
                IdemState::Pending | IdemState::Held { .. } | IdemState::Kept(_) => "acquired",
                IdemState::Released(_) => "released",
                IdemState::Completed => "completed",
                IdemState::Aborted => "aborted",
            },
            Record::StringPut { .. } if self.after_tombstone || before.and_then(idem_record).is_some() => {
                "overwritten"
            }
            Record::StringPut { .. } => "set",
            Record::HashPut { .. } => "fields_set",
            Record::DeadlinePut { deadline, .. } if deadline.is_none() => "persisted",
            Record::DeadlinePut { .. } => "deadline",
            Record::Delete { reason, .. } if *reason == DeleteReason::Evicted => "evicted",
            Record::Delete { reason, .. } if *reason == DeleteReason::Moved => "moved",
            Record::Delete { .. } => "deleted",
            Record::FlushDb | Record::FlushAll if before.is_some() => "flushed",
            _ => return None,
        })
    }
}
