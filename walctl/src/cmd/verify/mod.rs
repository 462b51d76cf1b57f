//! `walctl verify`: prints the verdict of the server's own recovery check.

mod deep;
mod report;
mod results;
mod transition;

use std::path::PathBuf;

use idem_wal::recovery::{Finding, FindingKind, Verdict, VerifyOptions, unfinished};
use idem_wal::storage::{Dir, Storage};

use self::results::ResultsReport;
use crate::read::generations;
use crate::read::marker;
use crate::read::permissions;
use crate::read::source::Source;
use crate::read::verdict;
use crate::terminal::exit::{Error, Exit, Result};
use crate::terminal::output::{Output, note};
use crate::terminal::parse;

const HELP: &str = "\
Verdicts and exit codes:
  0  CLEAN      the log is complete
  1  NEW        the directory has no log, and may be a volume that is not mounted
  2  TORN_TAIL  the last write is incomplete; the server truncates it
  4  ROT        synced data is corrupt; or only a result file is damaged, see below
  5  HOLE       a required file is missing, too short or unusable
  6  FOREIGN    a file has another format, or belongs to another node or cluster
  8  BUG        checksums are valid, but the contents contradict each other
  9  IO_ERROR   a read failed
The server refuses to start from code 4 up. The output then ends with the command that helps.

verify also reads every live result file, and names the keys of damaged results. They give exit code 4, \
although the server starts: only these keys get IOERR. The verdict can then be CLEAN. \
A live file with neither readable keys nor an index gives the verdict ROT.

A live directory is checked up to its newest synced mark. Like the server, verify skips the segments before the newest \
snapshot.

--deep also reads those segments, and replays the log. It fails on every finding, also on one that does not prevent a start, \
such as a damaged second snapshot. The exit code is the highest one that describes a finding. An invalid IDEM transition, or a \
snapshot that differs from the replayed state, gives 8.

--max-age checks a backup, and implies --deep. It gives exit code 10 if the backup is stale or empty, or if a restore to an \
earlier point could fail.

Examples:
  walctl verify --json /var/lib/idemd | tail -n 1
  walctl verify --max-age 5m /var/backups/idemd/main";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A data directory or backup.
    dir: PathBuf,
    /// Also replay the whole retained log, check IDEM transitions and snapshots against it, and fail on every finding.
    #[arg(long)]
    deep: bool,
    /// Fail unless DIR is a complete backup that was up to date within this time, such as 5m.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration_ms)]
    max_age: Option<u64>,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    if args.dir.is_file() {
        return Err(Error::failed(format!(
            "{} is a file, and a verdict needs the whole directory; for one file, use walctl dump or walctl snapshot",
            args.dir.display()
        )));
    }
    let dir = generations::newest(&args.dir)?;
    let source = Source::of_any_version(&dir)?;
    if source.is_backup() {
        permissions::check_readable(&dir)?;
    }
    if let Some(reason) = unfinished::refusal(&source) {
        return report::print_unfinished(&source, &reason, out).map(|()| Exit::Hole);
    }
    // The age comes first, because the check of a large backup takes long.
    let staleness = args
        .max_age
        .and_then(|max_age_ms| marker::check_age(&dir, max_age_ms).err());
    let mut report = verdict::check_with(
        &source,
        VerifyOptions {
            all_snapshots: true,
            ..VerifyOptions::default()
        },
    );
    report.findings.retain(|finding| match finding.kind {
        FindingKind::Warning(_) => !(report.live && is_work_of_server(&source, finding)),
        // The rows that truncate all describe the same tail.
        FindingKind::Row(row) => row == report.row || row.refuses(),
    });
    results::check_keys(&source, &mut report);
    let is_new = report.verdict == Verdict::New;
    let deep = ((args.deep || args.max_age.is_some()) && !report.segments.is_empty())
        .then(|| deep::check(&source, &report))
        .transpose()?;
    report::print_findings(&source, &report, deep.as_ref(), out)?;
    let results = ResultsReport::check(&source, &report, out)?;
    source.check_not_removed()?;
    report::print_summary(&source, &report, deep.as_ref(), &results, out)?;
    if is_new {
        note!("{}", source.no_log());
    }
    if report.row.refuses() {
        return Ok(report.verdict.into());
    }
    let deep_exit = deep.as_ref().and_then(|deep| deep.exit);
    let has_contradiction = deep.as_ref().is_some_and(|deep| deep.contradictions > 0);
    if args.max_age.is_some() && !has_contradiction && !results.has_damage() {
        let is_incomplete = deep.is_none() || deep_exit > Some(Exit::TornTail);
        let incomplete = is_incomplete
            .then(|| "is missing a part of its log, or has a damaged file; begin a new backup".to_owned());
        if let Some(problem) = staleness.or(incomplete) {
            return Err(Error::Failed(
                Exit::BadBackup,
                format!("{} {problem}", dir.display()),
            ));
        }
    }
    let findings = deep_exit
        .into_iter()
        .chain(results.has_damage().then_some(Exit::Rot));
    Ok(findings.fold(report.verdict.into(), Exit::max))
}

/// Whether the warning is about a segment that the running server is just creating, or a file that it has since removed.
fn is_work_of_server(source: &Source, finding: &Finding) -> bool {
    let file = finding.location.as_ref().filter(|at| !at.name.is_empty());
    file.is_some_and(|at| {
        (at.dir == Dir::Wal && finding.kind == FindingKind::Warning(Verdict::TornTail))
            || source.list(at.dir).is_ok_and(|names| !names.contains(&at.name))
    })
}
