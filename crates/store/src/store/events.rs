//! Passes each event to the part of the store that it concerns.

use idem_protocol::results::{Counts, FileId};
use idem_results::Fault;
use idem_wal::housekeeping::{Task, TaskEvent};
use idem_wal::results::BadCopies;
use idem_wal::scrub::DataFile;

use super::Store;
use crate::log::StoreLog;
use crate::messages::{Effect, Event};
use crate::turn::Turn;

impl Store {
    pub(super) fn apply<L: AsMut<StoreLog>>(&mut self, event: Event, turn: &mut Turn<'_, L>) {
        match event {
            Event::Worked(mut report) => {
                for fault in std::mem::take(&mut report.faults) {
                    self.note_fault(fault, turn);
                }
                for file in self.writing.worked(report, turn) {
                    self.removal
                        .add(file.id, file.bytes, turn.node.appended(), &self.snapshots);
                }
            }
            Event::Housekeeping(event) => self.housekeeping_done(event, turn),
            Event::SnapshotWritten(result) => self.snapshots.written(result, turn),
            Event::Read(answer) => self.compaction.read(answer),
            Event::Repaired(id, result, bad) => self.repaired(id, result, bad, turn),
            Event::Fault(fault) => {
                if let Fault::Index(number, _) = fault {
                    self.writing.next.damaged_indexes.insert(number);
                }
                self.note_fault(fault, turn);
            }
            Event::Damaged(file, reason) => self.note_damage(file, &reason, turn),
            Event::Scrub => self.writing.next.begins_scrub = true,
            Event::LogFailing(is_failing) => {
                turn.log.as_mut().spares.set_failing(is_failing);
                turn.emit(Effect::ResumeClients);
            }
            Event::Save => self.snapshots.request(),
            Event::Compact => self.compaction.is_requested = true,
        }
    }

    fn housekeeping_done<L: AsMut<StoreLog>>(&mut self, event: TaskEvent, turn: &mut Turn<'_, L>) {
        let log = turn.log.as_mut();
        match event {
            TaskEvent::SpareReady(spare) => {
                let had_failed = log.spares.has_failed();
                log.spares.ready(spare.bytes);
                log.batch.spare_ready(spare);
                while let Some(superseded) = log.batch.take_superseded_spare() {
                    turn.effects
                        .push_back(Effect::Housekeep(Task::RemoveSpare(superseded)));
                }
                // A small spare does not clear the failure of a larger one.
                if had_failed && !log.spares.has_failed() {
                    turn.emit(Effect::Info(format!(
                        "log space is available again: a spare segment of {} bytes is ready",
                        spare.bytes
                    )));
                }
                turn.emit(Effect::ResumeClients);
            }
            TaskEvent::SpareFailed { bytes, reason } => {
                if log.spares.failed(bytes, turn.inputs.now) {
                    turn.emit(Effect::Failure(format!(
                        "cannot allocate log space ({bytes} bytes): {reason}; writes that need it get MISCONF until disk space is freed"
                    )));
                }
                turn.emit(Effect::ResumeClients);
            }
            TaskEvent::SnapshotPublished { start, .. } => {
                self.snapshots.published(start, turn);
                self.log_repair.published(start);
                self.removal.is_due = true;
            }
            TaskEvent::SnapshotFailed { reason, .. } => self.snapshots.fail(reason, turn),
            TaskEvent::SegmentsRemoved => {}
            TaskEvent::MovedAside(file) => {
                turn.emit(Effect::Info(format!(
                    "the damaged file {file} is no longer part of the log"
                )));
                self.log_repair.moved_aside(file);
            }
            TaskEvent::ResultsRemoved(ids) => {
                self.removal.removed(&ids, &self.snapshots, turn);
                // A snapshot that has failed may fit now.
                if !ids.is_empty() {
                    self.snapshots.retry_at = None;
                }
            }
            TaskEvent::Failed { what } => turn.emit(Effect::Failure(what)),
        }
    }

    fn note_fault<L>(&mut self, fault: Fault, turn: &mut Turn<'_, L>) {
        match fault {
            Fault::File(id, reason) => self.note_damage(DataFile::Results(id), &reason, turn),
            Fault::Index(number, _) => {
                let is_news = self.reported_indexes.insert(number);
                if is_news {
                    turn.emit(Effect::Damage(format!(
                        "{fault}. The server rebuilds this index from the result files"
                    )));
                }
            }
            Fault::Transient(error) => turn.emit(Effect::Failure(format!(
                "cannot read {error}; its keys get IOERR meanwhile"
            ))),
        }
    }

    fn note_damage<L>(&mut self, file: DataFile, reason: &str, turn: &mut Turn<'_, L>) {
        let action = match file {
            DataFile::Results(id) => {
                let is_news = self.repairs.found(id, turn);
                if !is_news {
                    return;
                }
                "looks for an intact copy"
            }
            DataFile::Segment(_) | DataFile::Snapshot(_) => {
                let is_news = self.log_repair.found(file);
                if !is_news {
                    return;
                }
                turn.emit(Effect::Housekeep(Task::NoteDamage(file)));
                self.snapshots.retry_at = None;
                "replaces it with two new snapshots. Do not restart it meanwhile"
            }
        };
        turn.emit(Effect::Damage(format!(
            "{file} is damaged: {reason}. The server {action}; see \"A file is damaged\" in runbook.md"
        )));
    }

    fn repaired<L>(
        &mut self,
        id: FileId,
        result: Result<Counts, String>,
        bad: BadCopies,
        turn: &mut Turn<'_, L>,
    ) {
        match result {
            // The copy may have arrived after the file's removal.
            _ if turn.node.catalog().file(id).is_none() => {
                self.repairs.finished(id);
                self.removal.add(id, 0, turn.node.appended(), &self.snapshots)
            }
            Ok(counts) => {
                self.repairs.finished(id);
                turn.node.catalog_mut().set_counts(id, &counts);
                self.compaction.note_repair(id);
                turn.emit(Effect::Info(format!("results/{id} is intact again")));
            }
            Err(reason) => {
                let failure = self.repairs.failed(id, bad, turn.inputs.now);
                if failure.has_checked_own || !self.compaction.has_salvaged(id, turn) {
                    self.compaction.salvage(id);
                }
                if failure.is_first {
                    turn.emit(Effect::Failure(format!(
                        "cannot repair {reason}; retrying. See \"A key gets IOERR\" in runbook.md"
                    )));
                }
            }
        }
    }
}
