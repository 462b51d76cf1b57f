//! Owned counterparts of the borrowed types, for generating and comparing values.

use idem_protocol::horizon::{Horizon, Loss};
use idem_protocol::idem::{IdemRecord, IdemState, Label};
use idem_protocol::results::{FileId, Place};
use idem_protocol::shard::Ownership;
use idem_protocol::wal::{DeleteReason, EpochReason, PackedHash, Record, SubRecords};
use idem_protocol::{Deadline, Epoch, Lsn, NodeId, UnixMs};

/// An [`IdemRecord`] that owns its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OwnedIdem {
    pub(crate) state: IdemState,
    pub(crate) fingerprint: Vec<u8>,
    pub(crate) owner: Vec<u8>,
    pub(crate) result: Vec<u8>,
    /// The name and the note.
    pub(crate) label: (Vec<u8>, Vec<u8>),
}

impl OwnedIdem {
    pub(crate) fn of(record: IdemRecord<'_>) -> Self {
        OwnedIdem {
            state: record.state,
            fingerprint: record.fingerprint.to_vec(),
            owner: record.owner.to_vec(),
            result: record.result.to_vec(),
            label: (record.label.name.to_vec(), record.label.note.to_vec()),
        }
    }

    pub(crate) fn borrow(&self) -> IdemRecord<'_> {
        let OwnedIdem {
            state,
            fingerprint,
            owner,
            result,
            label: (name, note),
        } = self;
        IdemRecord {
            state: *state,
            fingerprint,
            owner,
            result,
            label: Label { name, note },
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.borrow().encode(&mut out);
        out
    }
}

/// A [`Record`] that owns its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Owned {
    StringPut {
        key: Vec<u8>,
        deadline: u64,
        value: Vec<u8>,
    },
    Delete {
        reason: DeleteReason,
        key: Vec<u8>,
    },
    DeadlinePut {
        key: Vec<u8>,
        deadline: u64,
    },
    HashPut {
        key: Vec<u8>,
        deadline: u64,
        packed: Vec<u8>,
    },
    FlushDb,
    FlushAll,
    Transaction(Vec<(u8, Owned)>),
    EpochStart {
        epoch: Epoch,
        node: NodeId,
        previous: Epoch,
        reason: EpochReason,
        horizon: Option<Loss>,
    },
    Horizon(Option<Horizon>),
    Ownership(Vec<u8>),
    Tombstone(Vec<u8>, Place),
    Seal(u64),
    DropFile(FileId),
    Clock,
    IdempotencyPut {
        key: Vec<u8>,
        deadline: u64,
        record: OwnedIdem,
        is_merged: bool,
    },
}

impl Owned {
    /// Copies a decoded record.
    pub(crate) fn of(record: Record<'_>) -> Self {
        match record {
            Record::StringPut { key, deadline, value } => Owned::StringPut {
                key: key.to_vec(),
                deadline: deadline.get(),
                value: value.to_vec(),
            },
            Record::Delete { reason, key } => Owned::Delete {
                reason,
                key: key.to_vec(),
            },
            Record::DeadlinePut { key, deadline } => Owned::DeadlinePut {
                key: key.to_vec(),
                deadline: deadline.get(),
            },
            Record::HashPut {
                key,
                deadline,
                fields,
            } => Owned::HashPut {
                key: key.to_vec(),
                deadline: deadline.get(),
                packed: PackedHash::pack(fields.iter()).unwrap(),
            },
            Record::FlushDb => Owned::FlushDb,
            Record::FlushAll => Owned::FlushAll,
            Record::Transaction { records } => {
                let parts: Vec<_> = records.iter().map(|(db, part)| (db, Owned::of(part))).collect();
                assert_eq!(
                    (parts.len(), parts.is_empty()),
                    (records.len(), records.is_empty())
                );
                Owned::Transaction(parts)
            }
            Record::EpochStart {
                epoch,
                node,
                previous,
                reason,
                horizon,
            } => Owned::EpochStart {
                epoch,
                node,
                previous,
                reason,
                horizon,
            },
            Record::Ownership { body } => Owned::Ownership(Ownership::decode(body).unwrap().encode()),
            Record::Clock => Owned::Clock,
            Record::Horizon(horizon) => Owned::Horizon(horizon),
            Record::Tombstone { key, item } => Owned::Tombstone(key.to_vec(), item),
            Record::Seal { nonce } => Owned::Seal(nonce),
            Record::DropFile { file } => Owned::DropFile(file),
            Record::IdempotencyPut {
                key,
                deadline,
                record,
                is_merged,
            } => Owned::IdempotencyPut {
                is_merged,
                key: key.to_vec(),
                deadline: deadline.get(),
                record: OwnedIdem::of(record),
            },
        }
    }

    /// Panics for a transaction; see [`Owned::with`].
    fn borrow(&self) -> Record<'_> {
        match self {
            Owned::StringPut { key, deadline, value } => Record::StringPut {
                key,
                deadline: Deadline::at(*deadline),
                value,
            },
            Owned::Delete { reason, key } => Record::Delete { reason: *reason, key },
            Owned::DeadlinePut { key, deadline } => Record::DeadlinePut {
                key,
                deadline: Deadline::at(*deadline),
            },
            Owned::HashPut {
                key,
                deadline,
                packed,
            } => Record::HashPut {
                key,
                deadline: Deadline::at(*deadline),
                fields: PackedHash::decode(packed).unwrap(),
            },
            Owned::FlushDb => Record::FlushDb,
            Owned::FlushAll => Record::FlushAll,
            Owned::Transaction(_) => panic!("transactions do not nest"),
            Owned::EpochStart {
                epoch,
                node,
                previous,
                reason,
                horizon,
            } => Record::EpochStart {
                epoch: *epoch,
                node: *node,
                previous: *previous,
                reason: *reason,
                horizon: *horizon,
            },
            Owned::Ownership(body) => Record::Ownership { body },
            Owned::Clock => Record::Clock,
            Owned::Horizon(horizon) => Record::Horizon(*horizon),
            Owned::Tombstone(key, item) => Record::Tombstone { key, item: *item },
            Owned::Seal(nonce) => Record::Seal { nonce: *nonce },
            Owned::DropFile(file) => Record::DropFile { file: *file },
            Owned::IdempotencyPut {
                key,
                deadline,
                record,
                is_merged,
            } => Record::IdempotencyPut {
                key,
                deadline: Deadline::at(*deadline),
                record: record.borrow(),
                is_merged: *is_merged,
            },
        }
    }

    /// Calls `visit` with the borrowed form of this record.
    pub(crate) fn with<T>(&self, visit: impl FnOnce(&Record<'_>) -> T) -> T {
        let Owned::Transaction(parts) = self else {
            return visit(&self.borrow());
        };
        let records = Vec::from_iter(parts.iter().map(|(db, part)| (*db, part.borrow())));
        visit(&Record::Transaction {
            records: SubRecords::Slice(&records),
        })
    }

    /// Encodes the record, and checks `encoded_len` and the returned checksum.
    pub(crate) fn encode(&self, lsn: Lsn, time: UnixMs, db: u8) -> Vec<u8> {
        let mut out = b"before".to_vec();
        let (encoded_len, crc) =
            self.with(|record| (record.encoded_len(), record.encode(lsn, time, db, &mut out)));
        let bytes = out.split_off(6);
        assert_eq!(out, b"before", "an encoder only appends");
        assert_eq!(encoded_len, bytes.len() as u64);
        assert_eq!(crc.to_le_bytes(), bytes[4..8]);
        bytes
    }
}
