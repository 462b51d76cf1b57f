//! Schedules snapshots and writes them while the server keeps serving.
//!
//! A local task encodes the keyspace in small chunks and yields after each one. A thread writes the chunks. The
//! snapshot is *fuzzy*: it has each partition as of the lsn at which the task visited it. Replaying the log from the
//! snapshot's start gives the exact state.
//!
//! A snapshot may contain unsynced changes. The server therefore publishes it only after the log is synced to its end.
//! A failed snapshot appears in the server log and in INFO. Its only effect is that the server keeps more log.

use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_engine::snapshot::SnapshotCursor;
use idem_protocol::lsn::Lsn;
use idem_protocol::snapshot::SnapshotTrailer;
use idem_wal::WriteError;
use idem_wal::housekeeping::Task;
use idem_wal::snapshot::write::{FinishedSnapshot, SnapshotWriter};
use idem_wal::storage::DiskStorage;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::clients::{Client, DeferredResult};
use crate::os::clock::wall_time;
use crate::core::Shard;
use crate::os::exit::end_at_once;
use crate::os::logging::ClientLine;

/// Bytes encoded in one step. A step takes well under 200 µs.
const CHUNK_BYTES: usize = 64 << 10;

/// Under load, encoding uses at most `1 / SHARE` of the CPU time. Timer granularity limits it to about 60 MB/s.
const SHARE: u32 = 4;

/// The capacity of the queue to the writer thread, in chunks.
const QUEUED_CHUNKS_MAX: usize = 4;

/// The error of a snapshot that a shutdown interrupts.
const SHUTTING_DOWN: &str = "the server is shutting down";

/// The delay of the next automatic snapshot after a failure. SAVE and BGSAVE ignore it.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The snapshot schedule, its statistics, and the clients that wait in SAVE.
pub struct Snapshots {
    /// Log bytes between the starts of two automatic snapshots.
    every_bytes: u64,
    running_since: Option<Instant>,
    /// The core loop must spawn the snapshot task.
    requested: bool,
    /// Another snapshot follows the running one (`BGSAVE SCHEDULE`).
    scheduled: bool,
    /// Clients that wait for the running snapshot.
    savers: Vec<Rc<Client>>,
    /// Clients that wait for the scheduled snapshot.
    next_savers: Vec<Rc<Client>>,
    /// The start lsn of the snapshot being published, and the channel for the result.
    publishing: Option<(Lsn, oneshot::Sender<Result<(), String>>)>,
    /// The start lsn of the newest snapshot.
    last_start: Option<Lsn>,
    not_before: Option<Instant>,
    last_saved_seconds: u64,
    last_failed: bool,
    last_took: Option<Duration>,
    count: u64,
    records_at_start: u64,
    records_at_last: u64,
    /// Notified when the written or the synced lsn advances.
    pub progress: Rc<Notify>,
}

impl Snapshots {
    /// `newest` is the start lsn of the newest snapshot on disk.
    pub fn new(every_bytes: u64, newest: Option<Lsn>) -> Snapshots {
        Snapshots {
            every_bytes,
            running_since: None,
            requested: false,
            scheduled: false,
            savers: Vec::new(),
            next_savers: Vec::new(),
            publishing: None,
            last_start: newest,
            not_before: None,
            last_saved_seconds: wall_time().get() / 1000,
            last_failed: false,
            last_took: None,
            count: 0,
            records_at_start: 0,
            records_at_last: 0,
            progress: Rc::new(Notify::new()),
        }
    }

    /// Sets the number of log bytes between automatic snapshots.
    pub fn set_every_bytes(&mut self, every_bytes: u64) {
        self.every_bytes = every_bytes;
    }

    /// Whether a snapshot is running or about to start.
    pub fn is_running(&self) -> bool {
        self.running_since.is_some()
    }

    /// The age of the running snapshot.
    pub fn running_for(&self) -> Option<Duration> {
        self.running_since.map(|since| since.elapsed())
    }

    /// The time of the last successful snapshot in Unix seconds. Before the first one, this is the server's start time.
    pub fn last_saved_seconds(&self) -> u64 {
        self.last_saved_seconds
    }

    /// Whether the last snapshot failed.
    pub fn last_failed(&self) -> bool {
        self.last_failed
    }

    /// The duration of the last snapshot.
    pub fn last_took(&self) -> Option<Duration> {
        self.last_took
    }

    /// The start lsn of the newest snapshot.
    pub fn last_start(&self) -> Option<Lsn> {
        self.last_start
    }

    /// The number of records that this process had written when the last successful snapshot began.
    pub fn records_at_last(&self) -> u64 {
        self.records_at_last
    }

    /// Snapshots written by this process.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Starts a snapshot, or schedules one if another is running. `saver` is a client that waits for the result.
    pub fn request(&mut self, saver: Option<Rc<Client>>) {
        self.scheduled = self.is_running();
        match saver {
            Some(saver) if self.scheduled => self.next_savers.push(saver),
            Some(saver) => self.savers.push(saver),
            None => {}
        }
        self.start();
    }

    /// Starts a snapshot if the log has grown enough since the last one.
    pub fn start_if_due(&mut self, appended: Lsn, now: Instant) {
        let new_bytes = appended.get().saturating_sub(self.last_start.map_or(0, Lsn::get));
        if new_bytes >= self.every_bytes && !self.is_running() && self.not_before.is_none_or(|at| now >= at) {
            self.start();
        }
    }

    fn start(&mut self) {
        if !self.is_running() {
            self.running_since = Some(Instant::now());
            self.requested = true;
        }
    }

    /// Returns true once per snapshot. The core loop must then spawn [`run`].
    pub fn take_request(&mut self) -> bool {
        std::mem::take(&mut self.requested)
    }

    /// Receives the housekeeping thread's result for the snapshot that begins at `start`.
    pub fn published(&mut self, start: Lsn, result: Result<(), String>) {
        if let Some((_, waiter)) = self.publishing.take_if(|(publishing, _)| *publishing == start) {
            // The receiver is gone during a shutdown. The snapshot is still valid.
            let _ = waiter.send(result);
        }
    }

    fn finish(&mut self, result: Result<Lsn, String>) {
        self.last_took = self.running_since.take().map(|since| since.elapsed());
        self.last_failed = result.is_err();
        let result: DeferredResult = match result {
            Ok(start) => {
                self.count += 1;
                self.last_start = Some(start);
                self.records_at_last = self.records_at_start;
                self.not_before = None;
                self.last_saved_seconds = wall_time().get() / 1000;
                Ok(())
            }
            Err(reason) => {
                self.not_before = Some(Instant::now() + RETRY_AFTER);
                Err(format!("the snapshot failed: {reason}"))
            }
        };
        for client in self.savers.drain(..) {
            client.set_deferred_result(result.clone());
        }
        std::mem::swap(&mut self.savers, &mut self.next_savers);
        if std::mem::take(&mut self.scheduled) {
            self.start();
        }
    }
}

/// A message from the snapshot task to the writer thread.
enum Chunk {
    Items(Vec<u8>),
    End(Box<SnapshotTrailer>),
}

/// Takes one snapshot and records the result in [`Snapshots`].
pub async fn run(shard: Rc<Shard>) {
    let result = take(&shard).await;
    {
        let mut core = shard.core.borrow_mut();
        if let Err(reason) = &result {
            core.client_log
                .write(ClientLine::SnapshotFailed, Instant::now(), || {
                    tracing::error!("snapshot failed: {reason}; the log is kept instead");
                });
        }
        core.snapshots.finish(result);
    }
    // The core loop may have to start a scheduled snapshot.
    shard.wake_core.notify_one();
}

async fn take(shard: &Rc<Shard>) -> Result<Lsn, String> {
    let (start, storage, cluster) = {
        let mut core = shard.core.borrow_mut();
        core.snapshots.records_at_start = core.stats.records();
        let start = core.node.appended();
        core.client_log.write(ClientLine::Snapshot, Instant::now(), || {
            tracing::info!(start = start.get(), "snapshot begins");
        });
        (start, core.storage.clone(), core.stats.identity.cluster)
    };
    let (chunks, received) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let (report, finished) = oneshot::channel();
    let body = move || {
        let result = SnapshotWriter::begin(storage, cluster, start).map_err(|error| error.to_string());
        let _ = report.send(result.and_then(|writer| write(writer, received)));
    };
    let spawned = std::thread::Builder::new()
        .name("idem-snapshot".to_owned())
        .spawn(body);
    spawned.map_err(|error| format!("cannot start the writer thread: {error}"))?;

    send_items(shard, chunks).await?;
    let finished = finished
        .await
        .map_err(|_| "the writer thread exited without a result".to_owned())??;
    wait_synced(shard, finished.end).await?;
    let (sender, published) = oneshot::channel();
    {
        let mut core = shard.core.borrow_mut();
        let FinishedSnapshot {
            temporary,
            start,
            end,
        } = finished;
        core.snapshots.publishing = Some((start, sender));
        core.housekeeping.send(Task::PublishSnapshot {
            temporary,
            start,
            end,
        });
    }
    published
        .await
        .map_err(|_| "the housekeeping thread exited".to_owned())??;
    Ok(start)
}

/// Encodes the keyspace one chunk at a time. A closed channel is not an error here: the writer thread reports its
/// failure.
async fn send_items(shard: &Rc<Shard>, chunks: mpsc::Sender<Chunk>) -> Result<(), String> {
    let mut cursor = SnapshotCursor::new();
    loop {
        if shard.is_stopping() {
            return Err(SHUTTING_DOWN.to_owned());
        }
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let began = Instant::now();
        let (end, commands) = {
            let core = shard.core.borrow();
            let (at, time) = (core.node.appended(), core.node.log_time());
            let done = cursor.step(core.node.keyspace(), at, time, CHUNK_BYTES, &mut chunk);
            let trailer = done.then(|| SnapshotTrailer {
                end_lsn: at,
                epoch: core.log.batch.epoch(),
                end_crc: core.log.batch.last_record_crc(),
                log_time: time,
                history: core.log.batch.history().to_vec(),
                databases: cursor.counts().to_vec(),
            });
            (trailer, core.node.counters().commands)
        };
        let took = began.elapsed();
        if !chunk.is_empty() && chunks.send(Chunk::Items(chunk)).await.is_err() {
            return Ok(());
        }
        if let Some(trailer) = end {
            let _ = chunks.send(Chunk::End(Box::new(trailer))).await;
            return Ok(());
        }
        tokio::task::yield_now().await;
        // An idle server needs no throttling.
        if shard.core.borrow().node.counters().commands != commands {
            tokio::time::sleep(took * (SHARE - 1)).await;
        }
    }
}

/// Runs on the writer thread.
fn write(
    mut writer: SnapshotWriter<DiskStorage>,
    mut chunks: mpsc::Receiver<Chunk>,
) -> Result<FinishedSnapshot, String> {
    while let Some(chunk) = chunks.blocking_recv() {
        match chunk {
            Chunk::Items(bytes) => writer.items(&bytes).map_err(message_or_exit)?,
            Chunk::End(trailer) => {
                return writer.finish(&trailer).map_err(message_or_exit);
            }
        }
    }
    Err(SHUTTING_DOWN.to_owned())
}

/// Converts a write error to a message. A failed sync ends the process instead.
fn message_or_exit(error: WriteError) -> String {
    match error {
        WriteError::Retry(error) => error.to_string(),
        WriteError::Fatal(error) => end_at_once(&error.to_string()),
    }
}

/// Waits until the local log is synced up to `end`.
async fn wait_synced(shard: &Rc<Shard>, end: Lsn) -> Result<(), String> {
    let progress = Rc::clone(&shard.core.borrow().snapshots.progress);
    loop {
        // Registering before the check avoids a lost wake-up.
        let moved = progress.notified();
        {
            let core = shard.core.borrow();
            if core.node.synced() >= end {
                return Ok(());
            }
            // With `appendfsync no`, the log is synced only on request.
            if core.node.written() >= end {
                core.commit.sync();
            }
        }
        if shard.is_stopping() {
            return Err(SHUTTING_DOWN.to_owned());
        }
        moved.await;
    }
}

#[cfg(test)]
mod tests {
    use super::Snapshots;
    use idem_protocol::lsn::Lsn;
    use tokio::sync::oneshot;

    #[test]
    fn publication_ignores_results_of_other_snapshots() {
        for result in [Ok(()), Err("no space".to_owned())] {
            let mut snapshots = Snapshots::new(1000, None);
            let (sender, mut published) = oneshot::channel();
            snapshots.publishing = Some((Lsn::new(70), sender));
            for other in [0, 69, 71] {
                snapshots.published(Lsn::new(other), Err("another".to_owned()));
                snapshots.published(Lsn::new(other), Ok(()));
                assert!(
                    published.try_recv().is_err(),
                    "lsn {other} ended the snapshot of lsn 70"
                );
            }
            snapshots.published(Lsn::new(70), result.clone());
            assert_eq!(published.try_recv(), Ok(result));
            // A second result is ignored.
            snapshots.published(Lsn::new(70), Err("late".to_owned()));
        }
    }
}
