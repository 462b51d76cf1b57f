//! Takes one snapshot while the server keeps serving.
//!
//! A local task encodes the keyspace in small chunks and yields after each one. A thread writes the chunks. The
//! snapshot is *fuzzy*: it has each partition as of the lsn at which the task visited it. Replaying the log from the
//! snapshot's start gives the exact state.
//!
//! A snapshot may contain unsynced changes. The server therefore publishes it only after the log is synced to its end,
//! and after its result files are synced.
//! A failed snapshot appears in the server log and in INFO. Its only effect is that the server keeps more log.

use std::rc::Rc;
use std::time::Instant;

use idem_engine::snapshot::SnapshotCursor;
use idem_protocol::lsn::Lsn;
use idem_protocol::results::ListedFile;
use idem_protocol::snapshot::SnapshotTrailer;
use idem_wal::housekeeping::Task;
use idem_wal::snapshot::write::FinishedSnapshot;
use tokio::sync::mpsc;

use super::shared::Shared;
use crate::clients::ClientLine;
use crate::snapshot::writer::{self, Chunk, SHUTTING_DOWN};

/// Bytes encoded in one step. A step takes well under 200 µs.
const CHUNK_BYTES: usize = 64 << 10;

/// Under load, encoding uses at most `1 / SHARE` of the CPU time. Timer granularity limits it to about 60 MB/s.
const SHARE: u32 = 4;

/// Takes the snapshot, and answers the clients that wait for it.
pub(super) async fn run(shared: Rc<Shared>) {
    let records = shared.core.borrow().state.stats.records();
    let result = take(&shared).await;
    let core = &mut *shared.core.borrow_mut();
    let is_new = result
        .as_ref()
        .is_ok_and(|(start, _)| Some(*start) != core.state.snapshots.last_start());
    core.node.spilling().0.end_snapshot(is_new);
    let state = &mut core.state;
    if let Err(reason) = &result {
        state
            .client_log
            .write(ClientLine::SnapshotFailed, Instant::now(), || {
                tracing::error!("snapshot failed: {reason}; the log is kept instead");
            });
    }
    for client in state.snapshots.finish(result.as_ref().ok().copied(), records) {
        let reply = result
            .clone()
            .map(drop)
            .map_err(|reason| format!("the snapshot failed: {reason}"));
        state.clients.finish_background(client, reply);
    }
    // The core loop may have to start a scheduled snapshot.
    shared.wake_core();
}

/// Returns the start lsn and the length of the published snapshot.
async fn take(shared: &Shared) -> Result<(Lsn, u64), String> {
    let (chunks, finished) = {
        let mut core = shared.core.borrow_mut();
        let (start, cluster) = (core.node.appended(), core.state.stats.identity().cluster);
        let (spiller, keyspace) = core.node.spilling();
        spiller.begin_snapshot(keyspace);
        core.state
            .client_log
            .write(ClientLine::Snapshot, Instant::now(), || {
                tracing::info!(start = start.get(), "snapshot begins");
            });
        writer::spawn(
            &shared.tasks,
            core.serving().backend.storage.clone(),
            cluster,
            start,
        )?
    };
    send_items(shared, chunks).await?;
    let FinishedSnapshot {
        temporary,
        start,
        end,
        bytes,
    } = finished
        .await
        .map_err(|_| "the writer thread exited without a result".to_owned())??;
    wait_synced(shared, end).await?;
    let published = {
        let mut core = shared.core.borrow_mut();
        core.serving().backend.housekeeping.send(Task::PublishSnapshot {
            temporary,
            start,
            end,
        });
        core.state.snapshots.await_publication(start)
    };
    published
        .await
        .map_err(|_| "the housekeeping thread exited".to_owned())??;
    Ok((start, bytes))
}

/// Encodes the keyspace one chunk at a time. A closed channel is not an error here: the writer thread reports its
/// failure.
async fn send_items(shared: &Shared, chunks: mpsc::Sender<Chunk>) -> Result<(), String> {
    let mut cursor = SnapshotCursor::new();
    loop {
        if shared.is_stopping() {
            return Err(SHUTTING_DOWN.to_owned());
        }
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let began = Instant::now();
        let (end, commands) = {
            let mut core = shared.core.borrow_mut();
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
            core.state.snapshots.note_encoded(chunk.len());
            (trailer, core.node.counters().commands)
        };
        let took = began.elapsed();
        if !chunk.is_empty() && chunks.send(Chunk::Items(chunk)).await.is_err() {
            return Ok(());
        }
        if let Some(trailer) = end {
            let files = close_result_files(shared).await?;
            let _ = chunks.send(Chunk::End(Box::new(trailer), files)).await;
            return Ok(());
        }
        tokio::task::yield_now().await;
        // An idle server needs no throttling.
        if shared.core.borrow().node.counters().commands != commands {
            tokio::time::sleep(took * (SHARE - 1)).await;
        }
    }
}

/// Waits until the result files that the items can refer to are closed and synced, and returns their list.
async fn close_result_files(shared: &Shared) -> Result<Vec<ListedFile>, String> {
    loop {
        let list = shared.core.borrow_mut().node.spilling().0.snapshot_list();
        // The core loop starts the step that closes the files, or the spill that has waited for this list.
        shared.wake_core();
        match list {
            Some(list) => return Ok(list),
            None => wait_for_disk(shared).await?,
        }
    }
}

/// Waits until the local log is synced up to `end`.
async fn wait_synced(shared: &Shared, end: Lsn) -> Result<(), String> {
    while !shared.core.borrow_mut().serving().sync_to(end) {
        wait_for_disk(shared).await?;
    }
    Ok(())
}

async fn wait_for_disk(shared: &Shared) -> Result<(), String> {
    if shared.is_stopping() {
        return Err(SHUTTING_DOWN.to_owned());
    }
    let progress = shared.core.borrow_mut().state.snapshots.await_progress();
    let _ = progress.await;
    Ok(())
}
