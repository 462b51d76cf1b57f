//! The state of a process's background work.

use std::cell::RefCell;
use std::collections::BTreeMap;

use idem_engine::Node;
use idem_engine::snapshot::{Schedule, SnapshotCursor};
use idem_protocol::results::Spill;
use idem_protocol::snapshot::SnapshotTrailer;

use idem_wal::housekeeping::{Housekeeper, HousekeepingParams, Task, TaskEvent};
use idem_wal::recovery::LogReport;
use idem_wal::results::{self, ResultWriter};
use idem_wal::snapshot::{FinishedSnapshot, SnapshotWriter};
use idem_wal::storage::sim::SimStorage;

use super::log::{DiskResult, SimLog};
use crate::sim::env::Env;

/// A file holds about five results.
const RESULT_FILE_BYTES: u64 = 400;

pub(super) enum Snapshot {
    Encoding(SnapshotWriter<SimStorage>, SnapshotCursor),
    /// The snapshot waits until its result files are closed.
    Listing(SnapshotWriter<SimStorage>, SnapshotTrailer),
    /// The snapshot waits until the log is synced to its end.
    Finished(FinishedSnapshot),
}

pub(super) struct Store {
    pub(super) schedule: Schedule,
    pub(super) writer: ResultWriter<SimStorage>,
    housekeeper: Housekeeper<SimStorage>,
    pub(super) spill: Option<Spill>,
    pub(super) snapshot: Option<Snapshot>,
}

impl Store {
    /// Adopts the snapshot that recovery has loaded, and the result files.
    pub(super) fn open(
        env: &Env<'_>,
        log: &SimLog,
        node: &mut Node,
        report: &LogReport,
    ) -> DiskResult<Store> {
        let (storage, mut found, mut schedule) = (&log.storage, BTreeMap::new(), Schedule::default());
        for id in results::list(storage)? {
            found.insert(id, results::file_bytes(storage, id)?);
        }
        let (spiller, keyspace) = node.spilling();
        spiller.configure(keyspace, env.mix.result_memory_bytes, RESULT_FILE_BYTES);
        let base = report.snapshot.as_ref();
        spiller.adopt(keyspace, base.map_or(&[], |base| &base.files), &found);
        if let Some(base) = base {
            schedule.published(base.header.start_lsn, 0);
        }
        let (control, params) = (log.opened.control.clone(), HousekeepingParams::default());
        Ok(Store {
            schedule,
            writer: ResultWriter::new(storage.clone()),
            housekeeper: Housekeeper::new(storage.clone(), control, params),
            spill: None,
            snapshot: None,
        })
    }

    pub(super) fn run(&mut self, task: Task) -> DiskResult<Vec<TaskEvent>> {
        let events = RefCell::new(Vec::new());
        self.housekeeper
            .handle(task, &|event| events.borrow_mut().push(event))?;
        let events = events.into_inner();
        match events.last() {
            Some(TaskEvent::SnapshotPublished { .. } | TaskEvent::ResultsRemoved(_)) => Ok(events),
            failure => Err(format!("{failure:?}").into()),
        }
    }
}
