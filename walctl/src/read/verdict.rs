//! The server's verdict on a source, and the limits and exit codes that follow from it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use idem_protocol::Lsn;
use idem_protocol::control::Role;
use idem_protocol::results::ListedFile;
use idem_protocol::wal::Record;
use idem_wal::recovery::advice::{refusal_advice, restore_command};
use idem_wal::recovery::{LogReport, NullSink, Verdict, VerifyOptions, verify_log};

use crate::read::log::{Cause, Event, Gap, Log, Part};
use crate::read::source::Source;
use crate::terminal::exit::{Error, Exit, Result};
use crate::terminal::output::note;

/// Long enough for a slow sync and the proof frame after it.
const SYNC_WAIT: Duration = Duration::from_secs(2);
const SYNC_POLL: Duration = Duration::from_millis(25);

/// Runs the recovery check as a server start does.
pub(crate) fn check(source: &Source) -> LogReport {
    check_with(source, VerifyOptions::default())
}

pub(crate) fn check_with(source: &Source, options: VerifyOptions) -> LogReport {
    let run = |live| verify_log(source, &VerifyOptions { live, ..options }, &mut NullSink);
    let live = source.is_live();
    let report = run(live);
    // A server may have started during the check. Its writes would look like damage.
    if !live && report.verdict != Verdict::Clean && source.is_live() {
        return run(true);
    }
    report
}

/// The result files that hold live keys.
pub(crate) fn live_files(source: &Source, log: &LogReport) -> BTreeSet<ListedFile> {
    let mut files = BTreeSet::from_iter(log.live_files());
    // The verdict falls back to an older snapshot if a file of the newest one is missing.
    let base = log.snapshot.as_ref().map(|base| base.header.start_lsn);
    let newest = source.newest_file_list().into_iter().flatten();
    files.extend(
        newest.filter(|file| Some(file.id.seal) >= base && !file.last_deadline.has_expired(log.log_time)),
    );
    // A full replica removes files by its primary's time, which its own log has not reached.
    if let Some(control) = log
        .control
        .as_ref()
        .filter(|control| control.role != Role::Primary)
    {
        files.retain(|file| !file.last_deadline.has_expired(control.expired_until));
    }
    files
}

/// The error for a directory that the server would refuse.
pub(crate) fn refusal(source: &Source, report: &LogReport) -> Error {
    let reason = report
        .reasons()
        .next()
        .map_or(String::new(), |finding| match &finding.location {
            Some(at) => format!("{}: {}", at.dir.join(&at.name), finding.message),
            None => finding.message.clone(),
        });
    let word = report.verdict.word();
    Error::Failed(
        report.verdict.into(),
        format!("{word}: {reason}\n{}", next_step(source, report)),
    )
}

/// Advice for the operator. If the server would refuse the directory, the last line is the command that helps.
pub(crate) fn next_step(source: &Source, report: &LogReport) -> String {
    if let Some(rewind) = source.pending_rewind().filter(|_| report.verdict.starts()) {
        return format!(
            "Next: the server can start. It first truncates the log at lsn {}.",
            rewind.lsn
        );
    }
    match report.verdict {
        Verdict::New if let Some(primary) = &report.awaited_primary => {
            format!(
                "Next: start the server. This directory is prepared as a replica, so it copies {primary}."
            )
        }
        Verdict::New => "Next: if you expected a log here, check the path and the mount.".to_owned(),
        Verdict::Clean | Verdict::TornTail if source.is_backup() => {
            format!(
                "Next: this is a backup, so no server starts in it. To use it:\n  {}",
                restore_command(source.path())
            )
        }
        Verdict::Foreign if source.is_backup() => {
            "Next: use the version that wrote this backup, and check the mounts.".to_owned()
        }
        _ if source.is_backup() => format!(
            "Next: this backup is damaged, so begin a new one. To get its readable records:\n  {}",
            restore_command(source.path())
        ),
        Verdict::Clean if report.live => {
            "Next: nothing; a server or `walctl fetch` is writing this log.".to_owned()
        }
        Verdict::Clean | Verdict::TornTail => {
            format!(
                "Next: the server can start. The log is usable up to lsn {}.",
                report.end_lsn
            )
        }
        Verdict::Rot | Verdict::Hole if source.is_live() => format!(
            "Next: if a server is using this directory, do not stop it. It can replace the damage from its memory: send \
             `CONFIG SET scrub-interval-seconds 1`, wait until this command reports CLEAN, and set the option back.\n\
             Only without a server: {}",
            refusal_advice(report, source.path()).trim_start_matches("Next: ")
        ),
        _ => refusal_advice(report, source.path()),
    }
}

/// The error for a command that stops at `gap`.
pub(crate) fn gap_error(source: &Source, gap: &Gap) -> Error {
    if gap.cause == Cause::Retention {
        return Error::Overtaken;
    }
    let path = source.path().display();
    Error::Failed(
        gap_exit(source, gap),
        format!("{gap}\nFor details: walctl verify {path} --deep"),
    )
}

/// Only the verdict can tell a torn tail from corruption. It does not cover segments before the newest snapshot.
pub(crate) fn gap_exit(source: &Source, gap: &Gap) -> Exit {
    if source.is_single_file() {
        return gap.exit();
    }
    let report = check(source);
    if report.row.refuses() || (report.row.truncates() && gap.from >= report.end_lsn) {
        report.verdict.into()
    } else {
        gap.exit()
    }
}

/// How `dump`, `history` and `stat` treat gaps: stop at the first one, or report each one and continue.
pub(crate) struct GapPolicy<'a> {
    source: &'a Source,
    pub(crate) skips: bool,
    first_skipped: Option<Gap>,
}

impl GapPolicy<'_> {
    /// Damage in a single file is always skipped, because a `cut-*.bin` file starts with damage.
    pub(crate) fn new(source: &Source, past_damage: bool) -> GapPolicy<'_> {
        GapPolicy {
            source,
            skips: past_damage || source.is_single_file(),
            first_skipped: None,
        }
    }

    pub(crate) fn handle(&mut self, gap: Gap) -> Result<()> {
        let is_cut_file =
            self.source.is_single_file() && self.source.path().extension().is_some_and(|end| end == "bin");
        match gap.cause {
            Cause::Retention => {}
            Cause::Corrupt if is_cut_file => {}
            Cause::Corrupt | Cause::Missing | Cause::Unreadable if self.skips => {
                self.first_skipped.get_or_insert_with(|| gap.clone());
            }
            _ => return Err(gap_error(self.source, &gap)),
        }
        note!("skipped: {gap}");
        Ok(())
    }

    /// Returns the exit code for the gaps that were skipped.
    pub(crate) fn finish(self) -> Exit {
        let Some(gap) = self.first_skipped else {
            return Exit::Clean;
        };
        note!(
            "for details: walctl verify {} --deep",
            self.source.path().display()
        );
        gap_exit(self.source, &gap)
    }
}

/// How far a live log reaches.
pub(crate) struct LiveEnd {
    /// A frame header proves that the log is on disk up to here.
    pub(crate) synced: Lsn,
    /// The end of the log when the verdict was made.
    pub(crate) written: Lsn,
}

/// Waits briefly until the writes that `report` saw are known to be synced.
///
/// The proof of a sync is in the next frame, which an idle server writes 100 ms later. Without this wait, a command
/// would miss the most recently acknowledged writes.
pub(crate) fn await_sync(source: &Source, report: &LogReport) -> Result<LiveEnd> {
    let written = report
        .segments
        .last()
        .map_or(report.end_lsn, |segment| segment.end);
    let mut synced = report.end_lsn;
    let mut last_write = report.end_lsn;
    let is_write = |part: Part<'_>| {
        part.changes_data() || matches!(part.record, Record::Ownership { .. } | Record::Horizon(_))
    };
    let deadline = Instant::now() + SYNC_WAIT;
    let mut log = Log::open(source, synced..Lsn::MAX)?;
    while synced < written {
        match log.next()? {
            Some(Event::Frame(frame)) => synced = synced.max(frame.header.synced),
            // No proof frame follows a Clock or EpochStart record, so waiting for one would always time out.
            Some(Event::Record(entry)) if entry.parts().any(is_write) => last_write = entry.raw.end(),
            Some(Event::Record(_)) => {}
            Some(Event::Gap(gap)) => return Err(gap_error(source, &gap)),
            None if synced >= last_write => break,
            None if Instant::now() >= deadline => {
                note!(
                    "the server has not synced lsn {synced} to {written} yet; these records are not included"
                );
                break;
            }
            None => {
                std::thread::sleep(SYNC_POLL);
                log.refresh()?;
            }
        }
    }
    Ok(LiveEnd {
        synced: synced.min(written),
        written,
    })
}
