//! Reads spilled records on tokio's blocking threads.

use std::sync::Arc;

use idem_engine::results::Load;
use idem_wal::results::{ReadError, ResultReader};
use idem_wal::storage::DiskStorage;
use tokio::sync::Semaphore;

/// The number of concurrent reads. Each needs a thread and a file descriptor.
const READERS_MAX: usize = 16;

/// A caller passes at most this many loads at a time, so that a long MGET shares the readers with other commands.
pub(crate) const READS_PER_TURN: usize = 64;

/// Clones share the limit on concurrent reads.
#[derive(Clone)]
pub(crate) struct Readers {
    storage: DiskStorage,
    permits: Arc<Semaphore>,
}

impl Readers {
    pub(crate) fn new(storage: DiskStorage) -> Readers {
        Readers {
            storage,
            permits: Arc::new(Semaphore::new(READERS_MAX)),
        }
    }

    /// Returns each load with its record. Callers get their turns in order.
    pub(crate) async fn read(&self, loads: Vec<Load>) -> Vec<(Load, Result<Vec<u8>, ReadError>)> {
        let _permit = self
            .permits
            .acquire()
            .await
            .expect("the semaphore is never closed");
        let mut reader = ResultReader::new(self.storage.clone());
        let read_one = move |load: Load| {
            let value = reader.read(load.db, &load.key, load.reference);
            (load, value)
        };
        match tokio::task::spawn_blocking(|| loads.into_iter().map(read_one).collect()).await {
            Ok(values) => values,
            // Only the exit of the process cancels a read.
            Err(_) => std::future::pending().await,
        }
    }
}
