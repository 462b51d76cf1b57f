//! `walctl replay`: rebuilds the state offline and prints or exports it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use idem_cli::text::{Escaped, Time};
use idem_protocol::Lsn;

use crate::read::generations;
use crate::read::log::Log;
use crate::read::presence;
use crate::read::source::Source;
use crate::read::state::{self, Point, State, Target, Totals};
use crate::terminal::exit::{Context, Error, Exit, Result, retry_if_overtaken};
use crate::terminal::output::{Output, note, object};
use crate::terminal::parse::{self, Bytes};
use crate::write::output_guard;

const HELP: &str = "\
Replay loads a snapshot and applies the log after it, as the server does. Keys expire by the log's time. The digest \
depends only on keys, values and deadlines, so equal states have equal digests. In a live directory, only synced \
changes are applied.

Damage before the requested point gives the exit code of walctl verify. The digest reads every result; a lost one \
gives exit code 4.

Examples:
  walctl replay /var/lib/idemd --to-time 2026-01-31T14:05:00+01:00
  walctl replay /var/lib/idemd --key order:42 --values
  walctl replay /var/lib/idemd --export state.jsonl
  walctl replay /var/lib/idemd --export charges.jsonl --prefix shop:charge:";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A data directory or backup.
    dir: PathBuf,
    #[command(flatten)]
    point: Point,
    /// Print this key instead of the totals.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true)]
    key: Option<Bytes>,
    /// With --key: only this database [default: all].
    #[arg(long, value_name = "N", requires = "key")]
    db: Option<u8>,
    /// With --key: also print the value, hash fields or stored result.
    #[arg(long, requires = "key")]
    values: bool,
    /// Write all live keys to this new file as JSON Lines, in no particular order.
    #[arg(long, value_name = "FILE", conflicts_with = "key")]
    export: Option<PathBuf>,
    /// With --export: write only the keys that begin with these bytes. The totals still cover all keys.
    #[arg(long, value_parser = parse::bytes(), allow_hyphen_values = true, requires = "export", conflicts_with = "key")]
    prefix: Option<Bytes>,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    args.point.note_time();
    let source = Source::directory(&generations::newest(&args.dir)?)?;
    let export_path = args
        .export
        .as_ref()
        .map(|path| output_guard::check(path, source.path()))
        .transpose()?;
    if let Some(path) = &export_path
        && presence::exists(path)?
    {
        return Err(Error::failed(format!(
            "{} already exists; choose a new file name",
            path.display()
        )));
    }
    let is_complete = retry_if_overtaken(|| {
        let state = state::build(&source, args.point.target().unwrap_or(Target::End))?.state;
        if let Some(key) = &args.key {
            return print_key(args, &source, &state, &key.0, out);
        }
        let (totals, exported) = match &export_path {
            Some(path) => {
                let prefix = args.prefix.as_ref().map_or(&[][..], |prefix| &prefix.0);
                export(&state, path, prefix)?
            }
            None => (state.totals()?, 0),
        };
        totals.report_lost_files();
        let lost_results = totals.lost_results;
        let lost_files = totals.lost_files.len();
        if lost_results > 0 {
            note!(
                "{lost_results} keys have lost their result, which changes the digest; --export names them"
            );
        }
        out.print(&object! {
            lsn: state.lsn.get(),
            time_ms: out.is_json().then_some(state.time.get()),
            time: (!out.is_json()).then(|| Time::from(state.time).to_string()),
            keys: totals.keys,
            exported: args.prefix.is_some().then_some(exported),
            digest: totals.digest.to_string(),
            lost_results: (lost_results > 0).then_some(lost_results),
            lost_files: (lost_files > 0).then_some(lost_files),
        })?;
        Ok(lost_results == 0 && lost_files == 0)
    })?;
    Ok(if is_complete { Exit::Clean } else { Exit::Rot })
}

/// Prints the key's value in each database, with its last record if the retained log still holds that record.
/// Returns false if a result is lost.
fn print_key(args: &Args, source: &Source, state: &State, key: &[u8], out: &mut Output) -> Result<bool> {
    let mut last_records = BTreeMap::new();
    let mut log = Log::open(source, Lsn::ZERO..state.lsn)?.salvage(true);
    while let Some(next) = log.next_record()? {
        let Ok(entry) = next else {
            last_records.clear();
            continue;
        };
        for part in entry.parts().filter(|part| part.key() == Some(key)) {
            last_records.insert(part.db, ((entry.raw.lsn, entry.raw.time), part.record.opcode()));
        }
    }
    // A retry must not print a line twice, so the lines wait for the end of the search.
    let mut lines = BTreeMap::new();
    let mut is_complete = true;
    let totals = state.each_key(Some(key), |found| {
        if args.db.is_some_and(|db| db != found.db) {
            return Ok(());
        }
        is_complete &= found.value.is_some();
        found.print(args.values, |mut line| {
            (line.position, line.opcode) = last_records.get(&found.db).copied().unzip();
            let text = if out.is_json() {
                serde_json::to_string(&line).context("JSON")?
            } else {
                line.to_string()
            };
            lines.insert(found.db, text);
            Ok(())
        })
    })?;
    lines.values().try_for_each(|line| out.text(line))?;
    totals.report_lost_files();
    if lines.is_empty() && totals.lost_files.is_empty() {
        note!(
            "the key {} does not exist at lsn {}; walctl history shows its past",
            Escaped(key),
            state.lsn
        );
    }
    Ok(is_complete && totals.lost_files.is_empty())
}

/// Writes the export under a temporary name, so that `path` exists only when it is complete.
/// Returns the totals of all keys, and the number of exported ones.
fn export(state: &State, path: &Path, prefix: &[u8]) -> Result<(Totals, u64)> {
    let temporary = path.with_added_extension(format!("{}.tmp", std::process::id()));
    // The export contains client data, so it is no more readable than a segment.
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o640)
        .open(&temporary)
        .context(path.display())?;
    let write = || {
        let mut writer = BufWriter::new(&file);
        let mut exported = 0;
        let totals = state.each_key(None, |found| {
            if !found.key.starts_with(prefix) {
                return Ok(());
            }
            exported += 1;
            found.print(true, |line| {
                serde_json::to_writer(&mut writer, &line).context(path.display())
            })?;
            writer.write_all(b"\n").context(path.display())
        })?;
        let synced = writer.flush().and_then(|()| file.sync_all());
        synced
            .and_then(|()| output_guard::publish(&temporary, path))
            .map(|()| (totals, exported))
            .context(path.display())
    };
    let result = write();
    if result.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    result
}
