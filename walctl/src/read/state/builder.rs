//! Replays the log from a base to a target, and records what is left out.

use idem_cli::text::{Time, now_ms};
use idem_protocol::Lsn;
use idem_protocol::wal::Record;
use idem_wal::recovery::{LogReport, Verdict};
use idem_wal::results::are_present;

use super::base;
use super::data::State;
use super::loss::Loss;
use super::target::Target;
use crate::read::log::{Cause, Entry, Gap, Log};
use crate::read::source::Source;
use crate::read::verdict;
use crate::terminal::exit::{Error, Result, retry_if_overtaken};
use crate::terminal::output::note;

pub(crate) struct Built {
    pub(crate) state: State,
    pub(crate) loss: Loss,
    /// The highest epoch seen in the log or its snapshot, also after the target.
    pub(crate) highest_epoch: u64,
}

/// Builds the state at `target`.
///
/// Fails if the target is outside the log or inside a record. Damage before the target is an error, except with
/// [`Target::Repair`]. In a live directory, only synced changes are applied.
pub(crate) fn build(source: &Source, target: Target) -> Result<Built> {
    retry_if_overtaken(|| {
        let report = verdict::check(source);
        match (report.verdict, target) {
            (Verdict::New, _) => return Err(source.no_log()),
            (Verdict::Foreign, Target::Repair) => return Err(verdict::refusal(source, &report)),
            (_, Target::End) if report.row.refuses() => return Err(verdict::refusal(source, &report)),
            (Verdict::Clean, _) => {}
            (other, _) => note!("the source has verdict {}", other.word()),
        }
        replay(source, target, &report)
    })
}

/// Like [`build`], for a caller that has checked the source, and has reported its verdict.
pub(crate) fn replay(source: &Source, target: Target, report: &LogReport) -> Result<Built> {
    let (synced, end) = if report.live {
        let live = verdict::await_sync(source, report)?;
        (live.synced, live.written)
    } else if report.row.truncates() && target != Target::Repair {
        (Lsn::MAX, report.end_lsn)
    } else {
        (Lsn::MAX, Lsn::MAX)
    };
    let state = base::choose(source, target, report)?;
    let mut log = Log::open(source, state.lsn..end)?.salvage(true);
    let mut builder = Builder {
        source,
        target,
        refused: report.row.refuses(),
        synced,
        read_to: Some(state.lsn),
        stopped: target == Target::Lsn(state.lsn),
        highest_epoch: report
            .snapshot
            .as_ref()
            .map_or(0, |snapshot| snapshot.trailer.epoch.number),
        loss: Loss::default(),
        state,
    };
    if builder.state.lsn > Lsn::ZERO {
        builder.loss.advance(builder.state.lsn, builder.state.time);
    }
    while let Some(next) = log.next_record()? {
        match next {
            Ok(entry) => builder.record(&entry)?,
            Err(gap) => builder.gap(gap)?,
        }
    }
    builder.check_tail(report, &log)?;
    builder.finish()
}

struct Builder<'a> {
    source: &'a Source,
    target: Target,
    /// The server would refuse the directory. Missing records are then damage, even while a server runs.
    refused: bool,
    /// Changes after this lsn may not be on disk yet.
    synced: Lsn,
    /// The end of the last record or gap. `None` after a gap of unknown extent.
    read_to: Option<Lsn>,
    /// The target is reached. The remaining records are only counted.
    stopped: bool,
    highest_epoch: u64,
    loss: Loss,
    state: State,
}

impl Builder<'_> {
    fn record(&mut self, entry: &Entry<'_>) -> Result<()> {
        self.expect_log_up_to(entry.raw.lsn)?;
        self.read_to = Some(entry.raw.end());
        self.loss.advance(entry.raw.end(), entry.raw.time);
        self.highest_epoch = self.highest_epoch.max(entry.epoch.number);
        self.stopped = self.stopped || self.stops_before(entry)?;
        if self.stopped {
            entry.parts().for_each(|part| self.loss.add_dropped(entry, &part));
        } else if self.loss.first_damage.is_none() {
            self.state.apply(entry);
            self.stopped = self.target == Target::Lsn(self.state.lsn);
        } else {
            self.state.salvage(entry);
            for part in entry.parts() {
                match part.record {
                    Record::IdempotencyPut { .. } => self.loss.salvaged += 1,
                    _ => self.loss.add_dropped(entry, &part),
                }
            }
        }
        Ok(())
    }

    fn stops_before(&self, entry: &Entry<'_>) -> Result<bool> {
        let target = self.target;
        let from = entry.raw.lsn;
        let to = entry.raw.end();
        let included = target.includes(to, entry.raw.time);
        let unsynced = to > self.synced && entry.parts().any(|part| part.changes_data());
        let problem = match target {
            Target::Lsn(_) if !included => format!("is inside a record; use lsn {from} or {to}"),
            Target::Time(_) if !included && from == Lsn::ZERO => {
                format!(
                    "is before the first record, written at {}",
                    Time::from(entry.raw.time)
                )
            }
            Target::Lsn(_) | Target::Time(_) if included && unsynced => {
                format!("is not synced yet; retry later, or use --to-lsn {from}")
            }
            _ => return Ok(!included || unsynced),
        };
        Err(Error::failed(format!("{target} {problem}")))
    }

    fn gap(&mut self, gap: Gap) -> Result<()> {
        self.expect_log_up_to(gap.from)?;
        if !gap.loses_records() {
            return Ok(());
        }
        self.read_to = gap.to.map(|to| to.max(self.read_to.unwrap_or(to)));
        // A checksum mismatch between two segments is found late, and can cover records that were already applied.
        let affects_state =
            !self.stopped || (gap.from < self.state.lsn && gap.to.is_some() && gap.crcs.is_some());
        if affects_state {
            if self.target != Target::Repair || matches!(gap.cause, Cause::Foreign | Cause::Retention) {
                return Err(verdict::gap_error(self.source, &gap));
            }
            self.loss.first_damage.get_or_insert(gap.from);
        }
        self.loss.add_gap(gap);
        Ok(())
    }

    /// Reports a gap if the log has not been read up to `lsn`. The iterator cannot see segments missing at either end.
    fn expect_log_up_to(&mut self, lsn: Lsn) -> Result<()> {
        let Some(from) = self.read_to.filter(|read_to| *read_to < lsn) else {
            return Ok(());
        };
        let cause = if self.source.has_removed_log(from) && !self.refused {
            Cause::Retention
        } else {
            Cause::Missing
        };
        self.gap(Gap::new(cause, "wal", 0, from, "these records are missing").up_to(lsn))
    }

    /// Uses the evidence that the log was once longer.
    fn check_tail(&mut self, report: &LogReport, log: &Log) -> Result<()> {
        let durable = report
            .findings
            .iter()
            .filter_map(|finding| finding.known_durable_lsn);
        let snapshot_end = report.snapshot.as_ref().map(|snapshot| snapshot.trailer.end_lsn);
        self.expect_log_up_to(durable.chain(snapshot_end).max().unwrap_or_default())?;
        let clean_end = report.control.as_ref().and_then(|control| control.clean_end);
        let truncated = match &report.end {
            Some(end) if report.is_truncated() => {
                let file = self.source.segment_label(&end.segment);
                Some(Gap::truncated(&file, end.offset, report.end_lsn))
            }
            // The verdict stops at the first damage, so it cannot see a truncation after that.
            _ => log.truncated_at().filter(|_| self.refused),
        };
        if let Some(gap) = truncated.filter(|_| clean_end.is_none()) {
            self.loss.add_gap(gap);
        }
        Ok(())
    }

    fn finish(self) -> Result<Built> {
        let Builder {
            mut state,
            loss,
            highest_epoch,
            target,
            ..
        } = self;
        let end = format!("the log ends at lsn {} ({})", state.lsn, Time::from(state.time));
        match target {
            // An empty directory is not a repair: it would let every operation run again.
            Target::Repair if state.lsn == Lsn::ZERO && !loss.is_empty() => {
                return Err(base::no_base(self.read_to));
            }
            Target::End | Target::Repair => {}
            _ if self.stopped => {}
            Target::Time(time) if time <= state.time => {}
            Target::Time(time) if time.get() <= now_ms() => {
                note!("{end}, before {target}; using the end of the log")
            }
            _ => return Err(Error::failed(format!("{target} is outside the log; {end}"))),
        }
        // A full disk removes a dead file early, and a point before its death needs it.
        let missing = Vec::from_iter(
            state
                .files()
                .filter(|file| file.id.seal < state.base && !are_present(self.source, &[*file])),
        );
        state.take_from_log(&missing)?;
        Ok(Built {
            state,
            loss,
            highest_epoch,
        })
    }
}
