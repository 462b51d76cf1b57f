//! The thread that writes one snapshot file.

use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::{ClusterId, Lsn};
use idem_wal::WriteError;
use idem_wal::snapshot::{FinishedSnapshot, SnapshotWriter};
use idem_wal::storage::DiskStorage;
use tokio::sync::{mpsc, oneshot};

use crate::os::exit::end_at_once;
use crate::os::tasks::Tasks;

/// The capacity of the queue to the thread, in chunks.
const QUEUED_CHUNKS_MAX: usize = 4;

/// The error of a snapshot that the end of its run interrupts.
pub(crate) const SHUTTING_DOWN: &str = "the server is stopping or restarting";

/// A message to the thread.
pub(crate) enum Chunk {
    Items(Vec<u8>),
    End(Box<SnapshotTrailer>),
}

type Finished = Result<FinishedSnapshot, String>;

/// Starts the thread. Returns the queue for its chunks, and the channel for its result.
pub(crate) fn spawn(
    tasks: &Tasks,
    storage: DiskStorage,
    cluster: ClusterId,
    start: Lsn,
) -> Result<(mpsc::Sender<Chunk>, oneshot::Receiver<Finished>), String> {
    let (chunks, received) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let (report, finished) = oneshot::channel();
    let body = move || {
        let result = SnapshotWriter::begin(storage, cluster, start).map_err(|error| error.to_string());
        let _ = report.send(result.and_then(|writer| write(writer, received)));
    };
    let spawned = tasks.spawn_thread("idem-snapshot", body);
    spawned.map_err(|error| format!("cannot start the writer thread: {error}"))?;
    Ok((chunks, finished))
}

fn write(mut writer: SnapshotWriter<DiskStorage>, mut chunks: mpsc::Receiver<Chunk>) -> Finished {
    while let Some(chunk) = chunks.blocking_recv() {
        match chunk {
            Chunk::Items(bytes) => writer.items(&bytes).map_err(message_or_exit)?,
            Chunk::End(trailer) => return writer.finish(&trailer).map_err(message_or_exit),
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
