//! `walctl dump`: prints the log's records.

use std::path::PathBuf;
use std::time::Duration;

use idem_cli::text::{Time, now_ms};
use idem_protocol::wal::{FrameHeader, Opcode};
use idem_protocol::{Lsn, UnixMs};

use crate::read::generations;
use crate::read::line::Line;
use crate::read::log::{Entry, Event, FrameInfo, Log, Part};
use crate::read::source::Source;
use crate::read::verdict::GapPolicy;
use crate::terminal::exit::{Error, Exit, Result};
use crate::terminal::output::{Output, note, object};
use crate::terminal::parse::{self, Bytes};
use crate::terminal::progress;
use crate::write::output_guard::file_id;

const FOLLOW_POLL: Duration = Duration::from_millis(100);
/// A record gets its time before it is written. `--follow --to-time` waits this long for late records.
const FOLLOW_GRACE_MS: u64 = 2000;

const HELP: &str = "\
Columns: lsn, time (UTC), opcode, database, key, details. A Transaction prints one line per inner record. In a live \
directory, the output includes records that are not synced yet.

Damage is reported on stderr and gives the exit code of walctl verify. In a wal/cut-*.bin file, damage is expected and \
is skipped.

--follow continues through segment rotations and server restarts. It fails if the log is truncated or replaced. It \
ends at --to-lsn, or at most two seconds after --to-time.

Examples:
  walctl dump /var/lib/idemd --key order:42 --values
  walctl dump /var/lib/idemd --from-time 2026-01-31T12:00:00+01:00 --opcode 53
  walctl dump /var/lib/idemd --follow --json | jq 'select(.state == \"completed\")'";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A data directory, a backup, or one segment or wal/cut-*.bin file.
    dir: PathBuf,
    /// Only records of this key.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true)]
    key: Option<Bytes>,
    /// Only records of keys with this prefix.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true)]
    prefix: Option<Bytes>,
    /// Only records with this opcode (number or name).
    #[arg(long, value_name = "N", value_parser = parse::opcode)]
    opcode: Option<Opcode>,
    /// Only records that change this database, including FlushAll.
    #[arg(long, value_name = "N")]
    db: Option<u8>,
    /// Only records that start at or after this lsn.
    #[arg(long, value_name = "LSN", value_parser = parse::lsn)]
    from_lsn: Option<Lsn>,
    /// Only records that start before this lsn.
    #[arg(long, value_name = "LSN", value_parser = parse::lsn)]
    to_lsn: Option<Lsn>,
    /// Only records written at or after this time (RFC 3339 with offset, or Unix milliseconds).
    #[arg(long, value_name = "TIME", value_parser = parse::time)]
    from_time: Option<UnixMs>,
    /// Only records written at or before this time.
    #[arg(long, value_name = "TIME", value_parser = parse::time)]
    to_time: Option<UnixMs>,
    /// Also print values, hash fields and stored results.
    #[arg(long)]
    values: bool,
    /// Also print each frame (group commit or proof), and each record's file and offset.
    #[arg(long)]
    frames: bool,
    /// Wait for new records at the end of the log.
    #[arg(long)]
    follow: bool,
    /// Skip damage and continue at the next valid record or frame.
    #[arg(long)]
    past_damage: bool,
}

impl Args {
    fn selects(&self, entry: &Entry<'_>, part: &Part<'_>) -> bool {
        let has_prefix = |prefix: &Bytes| part.key().is_some_and(|key| key.starts_with(&prefix.0));
        let opcodes = [entry.record.opcode(), part.record.opcode()];
        self.from_time.is_none_or(|from| entry.raw.time >= from)
            && self.opcode.is_none_or(|opcode| opcodes.contains(&opcode))
            && self.key.as_ref().is_none_or(|key| part.key() == Some(&key.0))
            && self.prefix.as_ref().is_none_or(has_prefix)
            && self.db.is_none_or(|db| part.changes_db(db))
    }
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let limits = [(" from", args.from_time), (" until", args.to_time)].into_iter();
    let limits =
        String::from_iter(limits.filter_map(|(word, time)| Some(format!("{word} {}", Time::from(time?)))));
    if !limits.is_empty() {
        note!("reading the records{limits}");
    }
    let source = Source::at(&generations::newest(&args.dir)?)?;
    let directory_id = file_id(source.path());
    let (from, to) = (
        args.from_lsn.unwrap_or(Lsn::ZERO),
        args.to_lsn.unwrap_or(Lsn::MAX),
    );
    let first = source.first_lsn()?;
    if from < first && !source.is_single_file() {
        note!("the retained log starts at lsn {first}");
    }
    let mut gaps = GapPolicy::new(&source, args.past_damage);
    let mut log = Log::open(&source, from..to)?.salvage(gaps.skips);
    let mut printer = Printer {
        args,
        frame: None,
        any_matched: false,
    };
    let mut last_pass = !args.follow;
    while !out.is_closed() {
        match log.next()? {
            Some(Event::Record(entry)) if args.to_time.is_some_and(|to| entry.raw.time > to) => break,
            Some(Event::Record(entry)) => printer.record(&entry, out)?,
            Some(Event::Frame(frame)) if args.frames => printer.frame(&frame, out)?,
            Some(Event::Frame(_)) => {}
            Some(Event::Gap(gap)) => gaps.handle(gap)?,
            None => {
                if last_pass || log.lsn() >= to {
                    break;
                }
                progress::finish();
                out.sleep(FOLLOW_POLL);
                if file_id(source.path()) != directory_id {
                    return Err(Error::failed(
                        "the directory was moved or replaced; run the command again",
                    ));
                }
                last_pass = args
                    .to_time
                    .is_some_and(|to| now_ms() > to.get() + FOLLOW_GRACE_MS);
                log.refresh()?;
            }
        }
        if args.follow {
            out.flush()?;
        }
    }
    if !printer.any_matched && !out.is_closed() {
        note!("no record matches");
    }
    Ok(gaps.finish())
}

/// Prints the selected records. A group and its proof frame are printed only if one of the group's records is selected.
struct Printer<'a> {
    args: &'a Args,
    /// The offset and header of the current group, until it is printed.
    frame: Option<(u64, FrameHeader)>,
    any_matched: bool,
}

impl Printer<'_> {
    fn frame(&mut self, frame: &FrameInfo<'_>, out: &mut Output) -> Result<()> {
        if !frame.header.is_proof {
            self.frame = Some((frame.offset, frame.header));
        } else if self.frame.is_none() {
            print_frame(frame.file, frame.offset, &frame.header, out)?;
        }
        Ok(())
    }

    fn record(&mut self, entry: &Entry<'_>, out: &mut Output) -> Result<()> {
        for part in entry.parts().filter(|part| self.args.selects(entry, part)) {
            if let Some((offset, header)) = self.frame.take() {
                print_frame(entry.file, offset, &header, out)?;
            }
            let mut line = Line::new(&entry.raw, part, self.args.values);
            line.location = self.args.frames.then_some((entry.file, entry.offset));
            out.print(&line)?;
            self.any_matched = true;
        }
        Ok(())
    }
}

fn print_frame(file: &str, offset: u64, header: &FrameHeader, out: &mut Output) -> Result<()> {
    let kind = if header.is_proof { "proof" } else { "group" };
    let lsn = header.lsn.get();
    let synced = header.synced.get();
    let records = header.count;
    let bytes = header.payload_bytes;
    let json = object! {
        frame: kind, lsn: lsn, synced_lsn: synced, records: records, record_bytes: bytes, file: file, offset: offset,
    };
    let text = format!(
        "{lsn:>12}  -- {kind}: records {records}, bytes {bytes}, synced lsn {synced}, {file} offset {offset}"
    );
    out.json_or_text(&json, text)
}
