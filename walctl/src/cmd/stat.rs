//! `walctl stat`: prints statistics about the retained log.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::fmt::{self, Display};
use std::path::PathBuf;

use hdrhistogram::Histogram;
use idem_cli::text::{Escaped, Time};
use idem_protocol::wal::Opcode;
use idem_protocol::{Lsn, UnixMs};
use serde::Serialize;

use crate::read::generations;
use crate::read::log::{Entry, Event, Log};
use crate::read::source::Source;
use crate::read::verdict::GapPolicy;
use crate::terminal::exit::{Exit, Result};
use crate::terminal::output::{Object, Output, note, object};

/// The time histogram doubles its step until it has at most this many rows.
const TIME_ROWS_MAX: usize = 24;
/// The memory for the counts per key. Every operation has its own key, so a long log has too many to keep.
const KEYS_BYTES_MAX: usize = 16 << 20;
/// The approximate memory of a map entry, without its key.
const KEY_OVERHEAD_BYTES: usize = 128;
const QUANTILES: [(&str, f64); 5] = [
    ("min", 0.0),
    ("p50", 0.5),
    ("p90", 0.9),
    ("p99", 0.99),
    ("max", 1.0),
];

const HELP: &str = "\
Sizes include the 24-byte record header. A Transaction counts as one record; its inner records count towards their \
databases and keys. Percentiles have three significant digits.

The largest keys are those with the most bytes written to the log. With very many distinct keys, stat \
drops the smaller ones to bound its memory. It then says that the counts per key are lower bounds.

Counting stops at damage, with the exit code of walctl verify.

Example:
  walctl stat /var/lib/idemd --json | jq '.by_opcode[\"53\"].records'";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A data directory, backup or segment file.
    dir: PathBuf,
    /// How many of the largest keys to print.
    #[arg(long, value_name = "N", default_value_t = 10)]
    top: usize,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let source = Source::at(&generations::newest(&args.dir)?)?;
    let mut gaps = GapPolicy::new(&source, false);
    let mut log = Log::open(&source, source.first_lsn()?..Lsn::MAX)?.salvage(gaps.skips);
    let mut stats = Stats {
        top: args.top,
        time_step_ms: 1000,
        ..Stats::default()
    };
    let mut result = Ok(());
    while result.is_ok()
        && let Some(event) = log.next()?
    {
        match event {
            Event::Frame(frame) if frame.header.is_proof => stats.proofs += 1,
            Event::Frame(frame) => {
                stats.group_records.add(frame.header.count.into());
                stats.group_bytes.add(frame.header.payload_bytes.into());
            }
            Event::Record(entry) => stats.add(&entry),
            Event::Gap(gap) => result = gaps.handle(gap),
        }
    }
    if stats.dropped_keys {
        note!("the log has too many keys to count each one; the counts of the largest keys are lower bounds");
    }
    out.json_or_text(&stats.json(), &stats)?;
    result.map(|()| gaps.finish())
}

#[derive(Clone, Copy, Default, Serialize)]
struct Count {
    records: u64,
    bytes: u64,
}

impl Count {
    fn add(&mut self, records: u64, bytes: u64) {
        self.records += records;
        self.bytes += bytes;
    }
}

struct Distribution(Histogram<u64>);

impl Default for Distribution {
    fn default() -> Self {
        Distribution(Histogram::new_with_max(u32::MAX.into(), 3).expect("the bounds are valid"))
    }
}

impl Distribution {
    fn add(&mut self, value: u64) {
        self.0.saturating_record(value);
    }

    fn quantiles(&self) -> [(&'static str, u64); 5] {
        QUANTILES.map(|(name, quantile)| (name, self.0.value_at_quantile(quantile)))
    }
}

#[derive(Default)]
struct Stats {
    top: usize,
    total: Count,
    proofs: u64,
    by_opcode: BTreeMap<u8, Count>,
    by_db: BTreeMap<u8, Count>,
    by_key: HashMap<(u8, Vec<u8>), Count>,
    by_key_bytes: usize,
    dropped_keys: bool,
    /// Keyed by the start of each interval, in Unix milliseconds.
    by_time: BTreeMap<u64, Count>,
    time_step_ms: u64,
    record_bytes: Distribution,
    group_records: Distribution,
    group_bytes: Distribution,
}

impl Stats {
    fn add(&mut self, entry: &Entry<'_>) {
        let bytes = entry.raw.bytes.len() as u64;
        self.total.add(1, bytes);
        self.record_bytes.add(bytes);
        self.by_opcode.entry(entry.raw.opcode).or_default().add(1, bytes);
        self.interval(entry.raw.time.get()).add(1, bytes);
        while self.by_time.len() > TIME_ROWS_MAX {
            self.time_step_ms *= 2;
            for (ms, count) in std::mem::take(&mut self.by_time) {
                self.interval(ms).add(count.records, count.bytes);
            }
        }
        for part in entry.parts() {
            let Some(db) = part.single_db() else { continue };
            let bytes = part.record.encoded_len();
            self.by_db.entry(db).or_default().add(1, bytes);
            if let Some(key) = part.key().filter(|_| self.top > 0) {
                self.add_key(db, key, bytes);
            }
        }
    }

    /// Counts a record of `key`. When the map is full, drops the half of the keys with the fewest bytes.
    fn add_key(&mut self, db: u8, key: &[u8], bytes: u64) {
        let count = self.by_key.entry((db, key.to_vec())).or_default();
        count.add(1, bytes);
        if count.records == 1 {
            self.by_key_bytes += KEY_OVERHEAD_BYTES + key.len();
        }
        let retained = self.by_key.len() / 2;
        if self.by_key_bytes > KEYS_BYTES_MAX && retained >= self.top {
            let mut keys: Vec<_> = self.by_key.drain().collect();
            keys.select_nth_unstable_by(retained, |a, b| (b.1.bytes, &a.0).cmp(&(a.1.bytes, &b.0)));
            keys.truncate(retained);
            self.by_key_bytes = keys
                .iter()
                .map(|((_, key), _)| KEY_OVERHEAD_BYTES + key.len())
                .sum();
            self.by_key.extend(keys);
            self.dropped_keys = true;
        }
    }

    fn interval(&mut self, ms: u64) -> &mut Count {
        self.by_time.entry(ms - ms % self.time_step_ms).or_default()
    }

    fn largest_keys(&self) -> impl Iterator<Item = (u8, Escaped<'_>, &Count)> {
        let mut keys: Vec<_> = self.by_key.iter().collect();
        keys.sort_unstable_by_key(|(key, count)| (Reverse(count.bytes), *key));
        keys.into_iter()
            .take(self.top)
            .map(|((db, key), count)| (*db, Escaped(key), count))
    }

    fn json(&self) -> Object {
        let keys = self.largest_keys().map(|(db, key, count)| {
            object! { db: db, key: key, records: count.records, bytes: count.bytes }
        });
        object! {
            records: self.total.records,
            bytes: self.total.bytes,
            by_opcode: self.by_opcode,
            by_db: self.by_db,
            by_time: self.by_time,
            time_step_ms: self.time_step_ms,
            groups: self.group_records.0.len(),
            proofs: self.proofs,
            record_bytes: BTreeMap::from(self.record_bytes.quantiles()),
            group_records: BTreeMap::from(self.group_records.quantiles()),
            group_bytes: BTreeMap::from(self.group_bytes.quantiles()),
            largest_keys: keys.collect::<Vec<_>>(),
        }
    }
}

impl Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Count { records, bytes } = self.total;
        let groups = self.group_records.0.len();
        let proofs = self.proofs;
        writeln!(
            f,
            "{records} records, {bytes} bytes, {groups} groups, {proofs} proofs"
        )?;
        for (title, distribution) in [
            ("bytes per record", &self.record_bytes),
            ("records per group", &self.group_records),
            ("bytes per group", &self.group_bytes),
        ] {
            let cells = distribution
                .quantiles()
                .map(|(name, value)| format!("{name} {value}"));
            write!(f, "\n{title:19}{}", cells.join(", "))?;
        }
        let opcodes = self.by_opcode.iter().map(|(opcode, count)| {
            let name = Opcode::from_byte(*opcode).map_or("", Opcode::name);
            (format!("{opcode:>2} {name}"), count)
        });
        table(f, "opcode", opcodes)?;
        table(f, "database", self.by_db.iter())?;
        let times = self
            .by_time
            .iter()
            .map(|(ms, count)| (Time::from(UnixMs::new(*ms)), count));
        table(
            f,
            &format!("time, in steps of {} s", self.time_step_ms / 1000),
            times,
        )?;
        let keys = self
            .largest_keys()
            .map(|(db, key, count)| (format!("db {db}  {key}"), count));
        table(f, "largest keys", keys)
    }
}

fn table<'a>(
    f: &mut fmt::Formatter<'_>,
    title: &str,
    mut rows: impl Iterator<Item = (impl Display, &'a Count)>,
) -> fmt::Result {
    write!(f, "\n\n{:>12}  {:>14}  {title}", "records", "bytes")?;
    rows.try_for_each(|(label, count)| write!(f, "\n{:>12}  {:>14}  {label}", count.records, count.bytes))
}
