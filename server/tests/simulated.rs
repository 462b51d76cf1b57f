//! A node and its log on the simulated disk.

use idem_engine::{Log, Node, NodeConfig, Reservation, Write};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{RawRecord, Record};
use idem_protocol::{Lsn, UnixMs};
use idem_store::StoreLog;
use idem_wal::batch::{Batch, NotReserved, Spare};
use idem_wal::recovery::{OpenParams, RecordLocation, Sink};
use idem_wal::segment::make_spare;
use idem_wal::storage::sim::{SimStorage, SplitMix};

pub(crate) const SEGMENT_BYTES: u64 = 4096 + 3072;

/// A log that allocates spare segments on demand.
pub(crate) struct DiskLog {
    pub(crate) storage: SimStorage,
    pub(crate) inner: StoreLog,
    spares: u32,
}

impl DiskLog {
    pub(crate) fn new(storage: SimStorage, batch: Batch) -> DiskLog {
        let spares = batch.next_spare_number();
        DiskLog {
            storage,
            inner: StoreLog::open(batch, u64::MAX),
            spares,
        }
    }
}

impl AsMut<StoreLog> for DiskLog {
    fn as_mut(&mut self) -> &mut StoreLog {
        &mut self.inner
    }
}

impl Log for DiskLog {
    fn reserve(&mut self, _: Write, record_bytes: u64) -> Reservation {
        loop {
            match self.inner.batch.reserve(record_bytes) {
                Ok(()) => return Reservation::Granted,
                Err(NotReserved::GroupFull) => return Reservation::Wait,
                Err(NotReserved::NeedsSpare { bytes }) => {
                    self.spares += 1;
                    let spare = Spare {
                        number: self.spares,
                        bytes,
                    };
                    if make_spare(&self.storage, spare, &mut || {}).is_err() {
                        return Reservation::Wait;
                    }
                    self.inner.batch.spare_ready(spare);
                }
            }
        }
    }

    fn append(&mut self, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn {
        self.inner.batch.append(time, db, record)
    }

    fn appended(&self) -> Lsn {
        self.inner.batch.appended()
    }
}

pub(crate) fn node() -> Node {
    Node::new(NodeConfig {
        databases: 16,
        hash_seed: [1, 2, 3, 4],
        bulk_bytes_max: 1 << 20,
        is_shard: false,
    })
}

/// Replays recovered records into a node.
pub(crate) struct Replay(pub(crate) Node);

impl Sink for Replay {
    fn reset(&mut self) {
        self.0.reset();
    }

    fn snapshot_item(&mut self, raw: &RawRecord<'_>, item: &SnapshotItem<'_>) {
        self.0.recover_item(raw.lsn, raw.time, raw.db, item);
    }

    fn record(&mut self, _: RecordLocation<'_>, raw: &RawRecord<'_>, record: &Record<'_>) {
        self.0.recover(raw.end(), raw.time, raw.db, record);
    }
}

pub(crate) fn open_params() -> OpenParams {
    let mut random = SplitMix(7);
    OpenParams {
        now: UnixMs::new(1_000),
        segment_bytes: SEGMENT_BYTES,
        entropy: Box::new(move || {
            let mut bytes = [0; 16];
            bytes[..8].copy_from_slice(&random.next_u64().to_le_bytes());
            bytes
        }),
    }
}
