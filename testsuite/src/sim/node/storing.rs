//! The background work of a process: spilling, reading results, snapshots and retention.
//!
//! Each call advances each kind of work by one step, so commands and faults fall between the steps.

use idem_engine::snapshot::{Conditions, Due, SnapshotCursor};
use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::wal::snapshot_name;

use idem_wal::housekeeping::{Task, TaskEvent};
use idem_wal::results::ResultReader;
use idem_wal::snapshot::{FinishedSnapshot, SnapshotWriter};
use idem_wal::storage::Dir;

use super::Process;
use super::log::{DiskResult, read_file};
use super::store::Snapshot;
use crate::sim::env::Env;

/// A snapshot takes several steps, so that it is fuzzy.
const SNAPSHOT_CHUNK_BYTES: usize = 1500;

impl Process {
    pub(super) fn step_store(&mut self, env: &mut Env<'_>) -> DiskResult {
        if let Some(spill) = self.store.spill.take() {
            self.store.writer.perform(&spill)?;
            self.engine.finish_spill(&spill, true);
        }
        self.store.snapshot = match self.store.snapshot.take() {
            Some(snapshot) => self.continue_snapshot(env, snapshot)?,
            None if self.is_snapshot_due(env) => Some(self.begin_snapshot()?),
            None => None,
        };
        if env.rng.chance(10) {
            self.remove_results(env)?;
        }
        self.store.spill = self.engine.next_spill();
        self.finish_loads(env)
    }

    /// Reads the results for the waiting requests, which then run again.
    fn finish_loads(&mut self, env: &mut Env<'_>) -> DiskResult {
        for mut request in std::mem::take(&mut self.loading) {
            for load in request.session.loads.take_wanted() {
                let value =
                    ResultReader::new(self.log.storage.clone()).read(load.db, &load.key, load.reference);
                if let Err(error) = &value
                    && self.engine.is_current(&load)
                {
                    return Err(format!("cannot read a result: {error}").into());
                }
                request.session.loads.deliver(load.reference, value.ok());
                env.coverage.result_reads += 1;
            }
            self.requests.push_back(request);
        }
        self.run_requests(env);
        Ok(())
    }

    fn remove_results(&mut self, env: &mut Env<'_>) -> DiskResult {
        let time = self.engine.log_time();
        let (spiller, keyspace) = self.engine.spilling();
        spiller.sweep(keyspace, time);
        let Some(unused) = spiller.files_mut().take_unused() else {
            return Ok(());
        };
        if let [TaskEvent::ResultsRemoved(ids)] = &self.store.run(Task::RemoveResults(unused))?[..] {
            spiller.files_mut().removed(ids);
            env.coverage.removed_result_files += ids.len() as u64;
        }
        Ok(())
    }

    /// The schedule asks for a snapshot, or an operator sends BGSAVE.
    fn is_snapshot_due(&mut self, env: &mut Env<'_>) -> bool {
        let (appended, schedule) = (self.engine.appended(), &mut self.store.schedule);
        let conditions = Conditions {
            appended,
            every_bytes: env.mix.snapshot_wal_bytes,
            ..Conditions::default()
        };
        schedule.check(conditions) == Due::Now
            || (appended > schedule.newest().unwrap_or_default()
                && env.rng.below(1000) < env.mix.saves_per_mille)
    }

    fn begin_snapshot(&mut self) -> DiskResult<Snapshot> {
        let (spiller, keyspace) = self.engine.spilling();
        spiller.begin_snapshot(keyspace);
        let writer = SnapshotWriter::begin(self.log.storage.clone(), self.cluster, self.engine.appended())?;
        Ok(Snapshot::Encoding(writer, SnapshotCursor::new()))
    }

    fn continue_snapshot(&mut self, env: &mut Env<'_>, snapshot: Snapshot) -> DiskResult<Option<Snapshot>> {
        Ok(Some(match snapshot {
            Snapshot::Encoding(mut writer, mut cursor) => {
                let (end_lsn, log_time, mut items) =
                    (self.engine.appended(), self.engine.log_time(), Vec::new());
                let is_done = cursor.step(
                    self.engine.keyspace(),
                    end_lsn,
                    log_time,
                    SNAPSHOT_CHUNK_BYTES,
                    &mut items,
                );
                writer.items(&items)?;
                if !is_done {
                    return Ok(Some(Snapshot::Encoding(writer, cursor)));
                }
                let batch = &self.log.opened.batch;
                let trailer = SnapshotTrailer {
                    end_lsn,
                    epoch: batch.epoch(),
                    end_crc: batch.last_record_crc(),
                    log_time,
                    history: batch.history().to_vec(),
                    databases: cursor.counts().to_vec(),
                };
                Snapshot::Listing(writer, trailer)
            }
            Snapshot::Listing(writer, trailer) => match self.engine.spilling().0.snapshot_list() {
                Some(files) => Snapshot::Finished(writer.finish(&trailer, &files)?),
                None => Snapshot::Listing(writer, trailer),
            },
            Snapshot::Finished(finished) if finished.end <= self.engine.synced() => {
                return self.publish(env, finished).map(|()| None);
            }
            waiting @ Snapshot::Finished(_) => waiting,
        }))
    }

    fn publish(&mut self, env: &mut Env<'_>, finished: FinishedSnapshot) -> DiskResult {
        let FinishedSnapshot {
            temporary,
            start,
            end,
            bytes,
        } = finished;
        let file = read_file(&self.log.storage, Dir::Snap, &temporary)?;
        env.replaced_logs.insert(file, self.log.prefix(start).to_vec());
        for event in self.store.run(Task::PublishSnapshot {
            temporary,
            start,
            end,
        })? {
            if let TaskEvent::SnapshotPublished { removed_segments, .. } = event {
                env.coverage.removed_segments += removed_segments as u64;
            }
        }
        self.engine.spilling().0.end_snapshot(true);
        self.store.schedule.published(start, bytes);
        self.note(
            env,
            format_args!("publishes {} up to lsn {end}", snapshot_name(start)),
        );
        Ok(())
    }
}
