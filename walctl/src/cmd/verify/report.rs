//! The output of `verify`, as text and as JSON.

use idem_cli::text::Time;
use idem_protocol::{Lsn, UnixMs};
use idem_wal::recovery::advice::{repair_command, restore_command, shell_quote};
use idem_wal::recovery::unfinished::Journal;
use idem_wal::recovery::{Finding, FindingKind, Location, LogReport, Row, Verdict};
use idem_wal::storage::Dir;

use super::deep::DeepReport;
use super::results::ResultsReport;
use crate::read::source::Source;
use crate::read::verdict::next_step;
use crate::terminal::exit::Result;
use crate::terminal::output::{Object, Output, object};

fn only_deep_fails(report: &LogReport, deep: Option<&DeepReport>) -> bool {
    !report.row.refuses() && deep.is_some_and(|deep| deep.exit.is_some())
}

/// The files of an unfinished directory belong to no single log, so their findings would mislead.
pub(super) fn print_unfinished(source: &Source, reason: &str, out: &mut Output) -> Result<()> {
    let json = object! {
        verdict: Verdict::Hole.word(),
        letter: Row::Incomplete.letter(),
        reason: reason.lines().next(),
        next_command: Journal::read(source).ok().flatten().map(|journal| journal.command),
    };
    out.json_or_text(&json, format_args!("HOLE: {reason}"))
}

pub(super) fn print_findings(
    source: &Source,
    report: &LogReport,
    deep: Option<&DeepReport>,
    out: &mut Output,
) -> Result<()> {
    if !out.is_json() {
        let meaning = if only_deep_fails(report, deep) {
            "recovery accepts this log, but --deep found problems in it"
        } else {
            meaning(report)
        };
        let live = if source.is_live() { " (live)" } else { "" };
        out.text(format_args!("{}{live}: {meaning}", report.verdict.word()))?;
    }
    for finding in &report.findings {
        let letter = match finding.kind {
            FindingKind::Row(row) => Some(row.letter()),
            FindingKind::Warning(_) => None,
        };
        let json = object! { finding: finding.message, letter: letter }.and(location_json(finding));
        let also = if letter == Some(report.letter()) {
            ""
        } else {
            "also: "
        };
        out.json_or_text(&json, format_args!("  {also}{}", finding_text(finding)))?;
    }
    for (json, text) in deep.iter().flat_map(|deep| &deep.findings) {
        out.json_or_text(json, format_args!("  deep: {text}"))?;
    }
    Ok(())
}

pub(super) fn print_summary(
    source: &Source,
    report: &LogReport,
    deep: Option<&DeepReport>,
    results: &ResultsReport,
    out: &mut Output,
) -> Result<()> {
    let has_damaged_results = has_lost_keys(report) || (results.has_damage() && !report.row.refuses());
    let next = if report.verdict == Verdict::IoError && source.is_backup() {
        "Next: check the permissions and the disk of this backup, which may be intact.".to_owned()
    } else if has_damaged_results && source.is_backup() {
        "Next: this backup has damaged result files. Check its disk, and begin a new backup.".to_owned()
    } else if has_damaged_results && !report.row.refuses() {
        format!(
            "Next: the server can start, but the affected keys can get IOERR. They are not acquired again before their deadline.\n\
             To get their results back, stop the server, and add --from with a backup or another node's directory to:\n  \
             walctl repair {} --verify",
            shell_quote(source.path())
        )
    } else if only_deep_fails(report, deep) {
        "Next: keep a copy and investigate the findings. They do not prevent a start.\n\
         A restore to an earlier point can fail. If this is a backup, make a new one."
            .to_owned()
    } else {
        next_step(source, report)
    };
    let sections = [summary_text(report, deep, results), segment_table(report), next];
    let text: Vec<_> = sections
        .into_iter()
        .filter(|section| !section.is_empty())
        .collect();
    out.json_or_text(
        &verdict_json(source, report, deep, results),
        format_args!("\n{}", text.join("\n\n")),
    )
}

fn meaning(report: &LogReport) -> &'static str {
    match report.row {
        Row::New => "the directory has no log",
        Row::IntactAfterShutdown => "the log is complete and was shut down cleanly",
        Row::IntactWithoutShutdown if report.live => "the log is valid up to the newest synced mark",
        Row::IntactWithoutShutdown => "the log is valid",
        Row::JunkAfterShutdown => {
            "stray bytes follow a cleanly closed log; the server saves and truncates them"
        }
        Row::FramesAfterEnd | Row::JunkWithoutShutdown => {
            "the last write is incomplete; the server saves and truncates it"
        }
        Row::DurableDataLost => "synced data is corrupt; the server refuses to start",
        Row::Incomplete => "a required file is missing, too short or unusable; the server refuses to start",
        Row::Foreign => "a file is from another node, cluster or version; the server refuses to start",
        Row::ReadFailed => "a read failed; the server refuses to start",
        Row::Contradictory => {
            "checksums are valid but the contents contradict each other; the server refuses to start"
        }
    }
}

fn file_name(at: &Location) -> String {
    match at.dir.join(&at.name).trim_end_matches('/') {
        "" => ".".to_owned(),
        path => path.to_owned(),
    }
}

fn finding_text(finding: &Finding) -> String {
    let mut text = match &finding.location {
        Some(at) if at.offset > 0 => format!("{} offset {}: {}", file_name(at), at.offset, finding.message),
        Some(at) => format!("{}: {}", file_name(at), finding.message),
        None => finding.message.clone(),
    };
    let numbers = [
        finding.lsn.map(|lsn| format!("lsn {lsn}")),
        finding
            .known_durable_lsn
            .map(|lsn| format!("known durable lsn {lsn}")),
        finding
            .crcs
            .map(|(expected, found)| format!("expected CRC {expected:08x}, found CRC {found:08x}")),
    ];
    let numbers: Vec<_> = numbers.into_iter().flatten().collect();
    if !numbers.is_empty() {
        text += &format!("\n    {}", numbers.join(", "));
    }
    text
}

fn summary_text(report: &LogReport, deep: Option<&DeepReport>, results: &ResultsReport) -> String {
    let mut text = format!("log end   lsn {}, {} records", report.end_lsn, report.records);
    if report.log_time > UnixMs::ZERO {
        text += &format!(", newest {}", Time::from(report.log_time));
    }
    if !report.live
        && report
            .control
            .as_ref()
            .is_some_and(|control| control.clean_end.is_none())
    {
        text += "\nshutdown  not recorded: a crash, a backup or a live copy";
    }
    if let Some(used) = &report.snapshot {
        text += &format!(
            "\nsnapshot  snap/{}, lsn {} to {}, {} items",
            used.name, used.header.start_lsn, used.trailer.end_lsn, used.items
        );
    }
    if results.files > 0 {
        let files = results.files;
        let damaged = results.damaged_files;
        let keys = results.damaged_keys;
        text += &format!("\nresults   {files} files checked, {damaged} damaged, {keys} keys affected");
    }
    if let Some(deep) = deep {
        text += &format!(
            "\ndeep      {} records and {} snapshots checked, {} contradictions, {} damaged ranges",
            deep.records, deep.snapshots, deep.contradictions, deep.gaps
        );
    }
    text
}

fn segment_table(report: &LogReport) -> String {
    let mut rows = Vec::new();
    for name in &report.skipped_segments {
        rows.push(format!("wal/{name}  before the snapshot; only --deep reads it"));
    }
    for segment in &report.segments {
        let numbers = [
            segment.end.get(),
            segment.records,
            segment.frames,
            segment.proofs,
            segment.used_bytes,
            segment.file_bytes,
        ];
        rows.push(format!(
            "wal/{}{}",
            segment.name,
            numbers.map(|number| format!(" {number:>11}")).concat()
        ));
    }
    for name in &report.unread_segments {
        rows.push(format!("wal/{name}  not read because of the damage"));
    }
    if !rows.is_empty() {
        let titles = [
            "end lsn",
            "records",
            "groups",
            "proofs",
            "used bytes",
            "file bytes",
        ];
        rows.insert(
            0,
            format!(
                "{:28}{}",
                "segment",
                titles.map(|title| format!(" {title:>11}")).concat()
            ),
        );
    }
    rows.join("\n")
}

fn location_json(finding: &Finding) -> Object {
    object! {
        file: finding.location.as_ref().map(file_name),
        offset: finding.location.as_ref().map(|at| at.offset),
        lsn: finding.lsn.map(Lsn::get),
        known_durable_lsn: finding.known_durable_lsn.map(Lsn::get),
        expected_crc: finding.crcs.map(|(expected, _)| expected),
        found_crc: finding.crcs.map(|(_, found)| found),
    }
}

fn verdict_json(
    source: &Source,
    report: &LogReport,
    deep: Option<&DeepReport>,
    results: &ResultsReport,
) -> Object {
    let reason = report.reasons().next();
    let names = |names: &[String]| -> Option<Vec<_>> {
        (!names.is_empty()).then(|| names.iter().map(|name| Dir::Wal.join(name)).collect())
    };
    let segments = report.segments.iter().map(|segment| {
        object! {
            file: Dir::Wal.join(&segment.name), first_lsn: segment.first.get(), end_lsn: segment.end.get(),
            records: segment.records, groups: segment.frames, proofs: segment.proofs,
            used_bytes: segment.used_bytes, file_bytes: segment.file_bytes,
        }
    });
    let verdict = object! {
        verdict: report.verdict.word(),
        letter: report.letter(),
        end_lsn: report.end_lsn.get(),
        records: report.records,
        live: source.is_live().then_some(true),
        log_time_ms: report.log_time.get(),
        reason: reason.map(|finding| &finding.message),
    };
    let details = object! {
        snapshot: report.snapshot.as_ref().map(|used| object! {
            file: Dir::Snap.join(&used.name), start_lsn: used.header.start_lsn.get(), end_lsn: used.trailer.end_lsn.get(), items: used.items,
        }),
        results: (results.files > 0).then(|| object! {
            files: results.files, damaged_files: results.damaged_files, damaged_keys: results.damaged_keys,
        }),
        deep: deep.map(|deep| object! {
            from_lsn: deep.from.unwrap_or(report.end_lsn).get(), to_lsn: report.end_lsn.get(),
            records: deep.records, snapshots: deep.snapshots,
            findings: deep.contradictions + deep.gaps + deep.warnings + results.damaged_files,
        }),
        segments: segments.collect::<Vec<_>>(),
        skipped_segments: names(&report.skipped_segments),
        unread_segments: names(&report.unread_segments),
        next_command: report.row.refuses().then(|| next_command(source, report)),
    };
    verdict
        .and(reason.map(location_json).unwrap_or_default())
        .and(details)
}

/// Whether a result file has neither readable keys nor an index.
fn has_lost_keys(report: &LogReport) -> bool {
    let mut locations = report.reasons().filter_map(|reason| reason.location.as_ref());
    report.row == Row::DurableDataLost && locations.any(|at| at.dir == Dir::Results)
}

/// The command that makes a usable directory from a refused one.
fn next_command(source: &Source, report: &LogReport) -> String {
    if source.is_backup() {
        restore_command(source.path())
    } else {
        repair_command(report, source.path())
    }
}
