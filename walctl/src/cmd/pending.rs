//! `walctl pending`: lists operations that were begun and not completed.

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;

use idem_cli::text::{Escaped, Time, now_ms};
use idem_protocol::idem::owner::Worker;
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, Lsn, UnixMs};
use serde::Serialize;

use crate::read::generations;
use crate::read::label::{LabelFields, in_quotes};
use crate::read::line::{deadline_text, hold_text};
use crate::read::log::Log;
use crate::read::source::Source;
use crate::read::state::{self, State, Target, idem_record};
use crate::terminal::exit::{Exit, Result};
use crate::terminal::output::{Output, note};
use crate::terminal::parse::{self, Bytes};

const HELP: &str = "\
Columns: time of the BEGIN (UTC), database, key, deadline, fingerprint, owner, end of the hold, a client library's worker, name and note. Keys and tokens are \
quoted where needed, so that you can paste them at the redis-cli prompt. Each retry postpones a deadline that is marked as sliding.

A record that was begun with KEEP stores the time of its BEGIN. For another record whose BEGIN has left the retained log, that time is unknown (null in JSON). These operations come first, and \
--older-than never hides them. An operation with a retained EXTEND shows the time of the first one instead. \
Operations that had expired at the time of the newest record are not listed.

Example:
  walctl pending /var/lib/idemd --older-than 5m --prefix order:";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A data directory or backup.
    dir: PathBuf,
    /// Only operations begun at least this long ago, such as 90s, 5m or 2h.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration_ms)]
    older_than: Option<u64>,
    /// Only keys with this prefix.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true)]
    prefix: Option<Bytes>,
}

#[derive(Serialize)]
struct Operation<'a> {
    db: u8,
    key: Escaped<'a>,
    owner: Escaped<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    worker_host: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    worker_pid: Option<u64>,
    fingerprint: Escaped<'a>,
    since_ms: Option<u64>,
    hold_until_ms: Option<u64>,
    deadline_ms: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    forgotten: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    sliding: bool,
    #[serde(flatten)]
    label: LabelFields<'a>,
    /// Orders operations that began in the same millisecond.
    #[serde(skip)]
    begin_lsn: Option<Lsn>,
}

impl fmt::Display for Operation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let since = self
            .since_ms
            .map_or("unknown".to_owned(), |ms| Time::from(UnixMs::new(ms)).to_string());
        let deadline = match self.deadline_ms.map_or(Deadline::NONE, Deadline::at) {
            Deadline::KEPT => "does not expire".to_owned(),
            deadline if self.sliding => deadline_text(deadline) + "  sliding",
            deadline => deadline_text(deadline),
        };
        write!(
            f,
            "{since:24}  {:>3}  {:24}  {deadline}",
            self.db,
            quoted(self.key)
        )?;
        write!(
            f,
            "  fingerprint {}  owner {}",
            quoted(self.fingerprint),
            quoted(self.owner)
        )?;
        self.hold_until_ms
            .map_or(Ok(()), |until_ms| write!(f, "  {}", hold_text(until_ms)))?;
        Worker::of(self.owner.0).map_or(Ok(()), |worker| write!(f, "  worker {worker}"))?;
        self.label.fmt(f)
    }
}

/// Formats one argument for the redis-cli prompt, which decodes `\xNN` only inside double quotes.
fn quoted(bytes: Escaped<'_>) -> String {
    let text = bytes.to_string();
    if text.is_empty() || text.contains([' ', '"', '\'', '\\']) {
        return in_quotes(bytes);
    }
    text
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let source = Source::directory(&generations::newest(&args.dir)?)?;
    let state = state::build(&source, Target::End)?.state;
    let mut operations = pending_operations(&state, args.prefix.as_ref().map_or(&[], |prefix| &prefix.0));
    find_begins(&source, state.lsn, &mut operations)?;
    // The log's time stops while the server is idle, so ages are measured by the wall clock.
    let cutoff = now_ms()
        .max(state.time.get())
        .saturating_sub(args.older_than.unwrap_or(0));
    operations.retain(|operation| operation.since_ms.is_none_or(|since| since <= cutoff));
    operations.sort_unstable_by_key(|operation| {
        (
            operation.since_ms,
            operation.begin_lsn,
            operation.db,
            operation.key.0,
        )
    });
    operations.iter().try_for_each(|operation| out.print(operation))?;
    Ok(Exit::Clean)
}

fn pending_operations<'a>(state: &'a State, prefix: &[u8]) -> Vec<Operation<'a>> {
    let entries = state.live().filter(|(_, entry)| entry.key().starts_with(prefix));
    let operations = entries.filter_map(|(db, entry)| {
        let record = idem_record(entry).filter(|record| record.state.is_pending())?;
        let worker = Worker::of(record.owner);
        Some(Operation {
            db,
            key: Escaped(entry.key()),
            owner: Escaped(record.owner),
            worker_host: worker.map(|worker| worker.host),
            worker_pid: worker.map(|worker| worker.pid),
            fingerprint: Escaped(record.fingerprint),
            since_ms: record.state.origin().map(|origin| origin.begun_ms),
            forgotten: record.state.is_forgotten(),
            sliding: record.state.slides(),
            label: record.label.into(),
            hold_until_ms: record.state.hold_until_ms(),
            deadline_ms: entry.deadline().is_some().then(|| entry.deadline().get()),
            begin_lsn: None,
        })
    });
    operations.collect()
}

/// Fills in the latest BEGIN of each operation without KEEP. Snapshots do not store its time, so this reads the whole retained log.
fn find_begins(source: &Source, end: Lsn, operations: &mut [Operation<'_>]) -> Result<()> {
    let unknown = operations
        .iter()
        .zip(0..)
        .filter(|(operation, _)| operation.since_ms.is_none());
    let index: HashMap<_, usize> = unknown
        .map(|(operation, at)| ((operation.db, operation.key.0), at))
        .collect();
    let mut deadlines = vec![None::<Deadline>; operations.len()];
    let mut log = Log::open(source, Lsn::ZERO..end)?.salvage(true);
    while !index.is_empty()
        && let Some(next) = log.next_record()?
    {
        let entry = match next {
            Ok(entry) => entry,
            Err(gap) => {
                note!("skipped: {gap}");
                continue;
            }
        };
        for part in entry.parts() {
            let Some(&at) = part.key().and_then(|key| index.get(&(part.db, key))) else {
                continue;
            };
            let operation = &mut operations[at];
            match part.record {
                Record::IdempotencyPut { record, deadline, .. }
                    if record.state.is_pending()
                        && (record.owner, record.fingerprint)
                            == (operation.owner.0, operation.fingerprint.0) =>
                {
                    // While the attempt's earlier record is live, this is an EXTEND.
                    let earlier = deadlines[at].replace(deadline);
                    if earlier.is_none_or(|earlier| earlier.has_expired(entry.raw.time)) {
                        (operation.since_ms, operation.begin_lsn) =
                            (Some(entry.raw.time.get()), Some(entry.raw.lsn));
                    }
                }
                Record::IdempotencyPut { .. } | Record::Delete { .. } => {
                    operation.since_ms = None;
                    operation.begin_lsn = None;
                    deadlines[at] = None;
                }
                _ => {}
            }
        }
    }
    Ok(())
}
