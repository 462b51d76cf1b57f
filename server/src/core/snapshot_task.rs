//! Writes one snapshot while the server keeps serving.
//!
//! A local task encodes the keyspace in small chunks and yields after each one. A thread writes the chunks. The
//! snapshot is *fuzzy*: it has each partition as of the lsn at which the task visited it. Replaying the log from the
//! snapshot's start gives the exact state.
//!
//! The store decides when a snapshot begins, and when it is published.
//! A failed snapshot appears in the server log and in INFO. Its only effect is that the server keeps more log.

use std::rc::Rc;
use std::time::Instant;

use idem_engine::snapshot::SnapshotCursor;
use idem_protocol::lsn::Lsn;
use idem_protocol::snapshot::SnapshotTrailer;
use idem_wal::snapshot::FinishedSnapshot;
use tokio::sync::mpsc;

use super::shared::Shared;
use crate::os::clock::boot_time;
use crate::snapshot::writer::{self, Chunk, SHUTTING_DOWN};

/// Bytes encoded in one step. A step takes well under 200 µs.
const CHUNK_BYTES: usize = 64 << 10;

/// Writes the snapshot, and reports to the store.
pub(super) async fn run(shared: Rc<Shared>, start: Lsn, cursor: SnapshotCursor) {
    let result = write(&shared, start, cursor).await;
    shared
        .core
        .borrow_mut()
        .state
        .store
        .handle(idem_store::Event::SnapshotWritten(result));
    shared.wake_core();
}

async fn write(shared: &Shared, start: Lsn, cursor: SnapshotCursor) -> Result<FinishedSnapshot, String> {
    let cluster = shared.core.borrow().state.stats.identity().cluster;
    let storage = shared.core.borrow_mut().serving().backend.storage.clone();
    let (chunks, finished) = writer::spawn(&shared.tasks, storage, cluster, start)?;
    send_items(shared, cursor, chunks).await?;
    finished
        .await
        .map_err(|_| "the writer thread exited without a result".to_owned())?
}

/// Encodes the keyspace one chunk at a time. A closed channel is not an error here: the writer thread reports its
/// failure.
async fn send_items(
    shared: &Shared,
    mut cursor: SnapshotCursor,
    chunks: mpsc::Sender<Chunk>,
) -> Result<(), String> {
    loop {
        if shared.is_stopping() {
            return Err(SHUTTING_DOWN.to_owned());
        }
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let began = Instant::now();
        let (end, commands) = {
            let core = shared.core.borrow();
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
        let pause = {
            let core = shared.core.borrow();
            // An idle server needs no throttling, and a full disk waits for the snapshot.
            let is_throttled = core.node.counters().commands != commands && !core.state.store.lacks_space();
            is_throttled.then(|| core.state.store.budget().charge(took, boot_time()))
        };
        if let Some(pause) = pause {
            // Timer granularity limits the snapshot to about 60 MB/s.
            tokio::time::sleep(pause).await;
        }
    }
}
