//! One record: identical bytes on every node.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 4 | body length |
//! | 4 | 4 | CRC-32 over bytes 0–3 and 8–end |
//! | 8 | 8 | lsn of this record |
//! | 16 | 6 | time, Unix ms |
//! | 22 | 1 | opcode |
//! | 23 | 1 | database |
//! | 24 | … | body |
//!
//! A record is *physical*: it holds the resulting state, not the request. Replaying a range twice therefore gives the
//! same state. Opcode 53 holds value and deadline under one checksum, so recovery never finds a completion without its
//! deadline.

use crate::cursor::{Cursor, put_epoch, put_string};
use crate::horizon::{Horizon, HorizonCause, Loss};
use crate::idem::IdemRecord;
use crate::place::{FileId, Place};
use crate::shard::Ownership;
use crate::wal::body_error::BodyError;
use crate::wal::{DeleteReason, EpochReason, Opcode, PackedHash};
use crate::{Deadline, Epoch, HistoryEntry, Lsn, NodeId, UnixMs};

/// Bytes before the body.
pub const RECORD_HEADER_BYTES: usize = 24;
/// The largest record with its header, on every node: 512 MiB.
pub const RECORD_BYTES_MAX: u64 = 512 << 20;
/// The last byte of EpochStart has the epoch's reason in its low four bits, and the cause of a horizon above them.
const HORIZON_CAUSE_SHIFT: u32 = 4;
/// This byte follows the IDEM record in an opcode 53 of IDEMMERGE.
const MERGED_MARK: u8 = 1;

/// A record body, for both encoding and decoding. It borrows all its data.
#[derive(Clone, Copy, Debug)]
pub enum Record<'a> {
    /// Stores a string.
    StringPut {
        /// The key.
        key: &'a [u8],
        /// When the key expires.
        deadline: Deadline,
        /// The value.
        value: &'a [u8],
    },
    /// Deletes a key.
    Delete {
        /// The cause of the deletion.
        reason: DeleteReason,
        /// The key.
        key: &'a [u8],
    },
    /// Sets a key's deadline.
    DeadlinePut {
        /// The key.
        key: &'a [u8],
        /// The new deadline.
        deadline: Deadline,
    },
    /// Stores a hash.
    HashPut {
        /// The key.
        key: &'a [u8],
        /// When the key expires.
        deadline: Deadline,
        /// All fields with their values.
        fields: PackedHash<'a>,
    },
    /// Empties the record's database.
    FlushDb,
    /// Empties all databases.
    FlushAll,
    /// Hides one item. It precedes the edit of that item's key, in the same transaction.
    Tombstone {
        /// The key.
        key: &'a [u8],
        /// The item.
        item: Place,
    },
    /// Ends a span, and with it the open result files.
    Seal {
        /// A random number, so that two histories never share a file name.
        nonce: u64,
    },
    /// Drops a result file that has no visible item left.
    DropFile {
        /// The file.
        file: FileId,
    },
    /// Applies several changes atomically.
    Transaction {
        /// At least one sub-record.
        records: SubRecords<'a>,
    },
    /// Starts a primary's epoch.
    EpochStart {
        /// The new epoch.
        epoch: Epoch,
        /// The primary's node id.
        node: NodeId,
        /// The previous epoch, or `(0, 0)`.
        previous: Epoch,
        /// The cause of the new epoch.
        reason: EpochReason,
        /// The log may have lost records, so the record's time becomes the horizon. One record carries both, because a
        /// crash between two records would leave an epoch without its horizon.
        horizon: Option<Loss>,
    },
    /// Stores a shard's slots, its open move and the other shards.
    Ownership {
        /// A valid encoded [`Ownership`].
        body: &'a [u8],
    },
    /// Advances the log's time.
    Clock,
    /// Stores an IDEM transition together with its deadline.
    IdempotencyPut {
        /// The key.
        key: &'a [u8],
        /// When the key expires; never [`Deadline::NONE`].
        deadline: Deadline,
        /// The resulting state. An aborted record removes the key.
        record: IdemRecord<'a>,
        /// IDEMMERGE has written the record. It is the state of another log, so no BEGIN need precede it in this one.
        is_merged: bool,
    },
    /// Sets or clears the horizon.
    Horizon(Option<Horizon>),
}

/// A borrowed list of sub-records.
#[derive(Clone, Copy, Debug)]
pub enum SubRecords<'a> {
    /// Pairs of database and record.
    Slice(&'a [(u8, Record<'a>)]),
    /// Borrowed from a validated record body.
    Encoded {
        /// The number of sub-records.
        count: u32,
        /// The bytes after the count.
        bytes: &'a [u8],
    },
}

impl<'a> Record<'a> {
    /// The put of a string. An IDEM record with a deadline becomes opcode 53, so that walctl shows its state.
    pub fn put(key: &'a [u8], deadline: Deadline, value: &'a [u8]) -> Self {
        match IdemRecord::decode_stored(value) {
            Ok(record) if deadline.is_some() => Record::IdempotencyPut {
                key,
                deadline,
                record,
                is_merged: false,
            },
            _ => Record::StringPut { key, deadline, value },
        }
    }

    /// The record's type.
    pub const fn opcode(&self) -> Opcode {
        match self {
            Record::StringPut { .. } => Opcode::StringPut,
            Record::Delete { .. } => Opcode::Delete,
            Record::DeadlinePut { .. } => Opcode::DeadlinePut,
            Record::HashPut { .. } => Opcode::HashPut,
            Record::FlushDb => Opcode::FlushDb,
            Record::FlushAll => Opcode::FlushAll,
            Record::Transaction { .. } => Opcode::Transaction,
            Record::EpochStart { .. } => Opcode::EpochStart,
            Record::Ownership { .. } => Opcode::Ownership,
            Record::Clock => Opcode::Clock,
            Record::Tombstone { .. } => Opcode::Tombstone,
            Record::Seal { .. } => Opcode::Seal,
            Record::DropFile { .. } => Opcode::DropFile,
            Record::IdempotencyPut { .. } => Opcode::IdempotencyPut,
            Record::Horizon(_) => Opcode::Horizon,
        }
    }

    /// The key, if the record changes exactly one.
    pub const fn key(&self) -> Option<&'a [u8]> {
        match *self {
            Record::StringPut { key, .. }
            | Record::Delete { key, .. }
            | Record::DeadlinePut { key, .. }
            | Record::HashPut { key, .. }
            | Record::Tombstone { key, .. }
            | Record::IdempotencyPut { key, .. } => Some(key),
            Record::FlushDb
            | Record::FlushAll
            | Record::Transaction { .. }
            | Record::EpochStart { .. }
            | Record::Ownership { .. }
            | Record::Seal { .. }
            | Record::DropFile { .. }
            | Record::Horizon(_)
            | Record::Clock => None,
        }
    }

    /// The entry that this record adds to the epoch history at `lsn`, if it is an EpochStart.
    #[inline]
    pub fn history_entry(&self, lsn: Lsn) -> Option<HistoryEntry> {
        use HorizonCause::{ForcedFailover, Promotion, Restore};
        let Record::EpochStart {
            epoch,
            node,
            reason,
            horizon,
            ..
        } = *self
        else {
            return None;
        };
        // A cluster's own election has the reason `Promotion` too, so only the horizon shows an operator's.
        let cause = horizon.map(|loss| loss.cause);
        Some(HistoryEntry {
            epoch,
            node,
            first_lsn: lsn,
            is_recovery: reason == EpochReason::Restore
                || matches!(cause, Some(Restore | Promotion | ForcedFailover)),
        })
    }

    /// The size of the body in bytes, also for a record that is too large to be written.
    #[inline(always)]
    pub fn body_len(&self) -> u64 {
        let string = |bytes: &[u8]| 4 + bytes.len() as u64;
        match self {
            Record::StringPut { key, value, .. } => string(key) + 8 + string(value),
            Record::Delete { key, .. } => 1 + string(key),
            Record::DeadlinePut { key, .. } => string(key) + 8,
            Record::HashPut { key, fields, .. } => string(key) + 8 + fields.bytes().len() as u64,
            Record::FlushDb | Record::FlushAll | Record::Clock => 0,
            Record::Tombstone { key, .. } => string(key) + 8 + 1,
            Record::Seal { .. } => 8,
            Record::DropFile { .. } => 8 + 8 + 1,
            Record::Transaction { records } => records.body_len(),
            Record::EpochStart { horizon, .. } => 16 + 16 + 16 + 1 + Loss::encoded_len(*horizon),
            Record::Ownership { body } => body.len() as u64,
            Record::IdempotencyPut {
                key,
                record,
                is_merged,
                ..
            } => string(key) + 8 + record.encoded_len() as u64 + u64::from(*is_merged),
            Record::Horizon(horizon) => Horizon::encoded_len(*horizon),
        }
    }

    /// The size of the whole record in bytes. Above [`RECORD_BYTES_MAX`] it must not be written.
    #[inline(always)]
    pub fn encoded_len(&self) -> u64 {
        RECORD_HEADER_BYTES as u64 + self.body_len()
    }

    /// Appends the record and returns its checksum.
    ///
    /// # Panics
    /// If the record exceeds [`RECORD_BYTES_MAX`], or an IDEM transition has no deadline. The engine checks both first.
    #[inline(always)]
    pub fn encode(&self, lsn: Lsn, time: UnixMs, db: u8, out: &mut Vec<u8>) -> u32 {
        let (start, bytes) = (out.len(), self.encoded_len());
        assert!(bytes <= RECORD_BYTES_MAX, "record exceeds the size limit");
        let crc = encode_with(lsn, time, self.opcode().to_byte(), db, out, |out| {
            self.put_body(out)
        });
        assert_eq!(
            (out.len() - start) as u64,
            bytes,
            "body_len disagrees with the encoded body"
        );
        crc
    }

    #[inline(always)]
    pub(crate) fn put_body(&self, out: &mut Vec<u8>) {
        match self {
            Record::StringPut { key, deadline, value } => {
                put_string(out, key);
                out.extend_from_slice(&deadline.get().to_le_bytes());
                put_string(out, value);
            }
            Record::Delete { reason, key } => {
                out.push(reason.to_byte());
                put_string(out, key);
            }
            Record::DeadlinePut { key, deadline } => {
                put_string(out, key);
                out.extend_from_slice(&deadline.get().to_le_bytes());
            }
            Record::HashPut {
                key,
                deadline,
                fields,
            } => {
                put_string(out, key);
                out.extend_from_slice(&deadline.get().to_le_bytes());
                out.extend_from_slice(fields.bytes());
            }
            Record::FlushDb | Record::FlushAll | Record::Clock => {}
            Record::Tombstone { key, item } => {
                put_string(out, key);
                out.extend_from_slice(&item.position.to_le_bytes());
                out.push(item.class);
            }
            Record::Seal { nonce } => out.extend_from_slice(&nonce.to_le_bytes()),
            Record::DropFile { file } => file.put(out),
            Record::Transaction { records } => records.put(out),
            Record::Ownership { body } => out.extend_from_slice(body),
            Record::EpochStart {
                epoch,
                node,
                previous,
                reason,
                horizon,
            } => {
                put_epoch(out, *epoch);
                out.extend_from_slice(&node.0);
                put_epoch(out, *previous);
                let cause = HorizonCause::encode(horizon.map(|loss| loss.cause));
                out.push(reason.to_byte() | cause << HORIZON_CAUSE_SHIFT);
                Loss::put(*horizon, out);
            }
            Record::Horizon(horizon) => Horizon::put(*horizon, out),
            Record::IdempotencyPut {
                key,
                deadline,
                record,
                is_merged,
            } => {
                assert!(deadline.is_some(), "an IDEM record always has a deadline");
                put_string(out, key);
                out.extend_from_slice(&deadline.get().to_le_bytes());
                record.encode(out);
                out.extend(is_merged.then_some(MERGED_MARK));
            }
        }
    }

    pub(crate) fn decode_body(opcode: Opcode, body: &'a [u8]) -> Result<Self, BodyError> {
        let mut cursor = Cursor::new(body);
        let record = match opcode {
            Opcode::StringPut => Record::StringPut {
                key: cursor.string()?,
                deadline: Deadline::at(cursor.u64()?),
                value: cursor.string()?,
            },
            Opcode::Delete => {
                let reason = cursor.u8()?;
                let reason = DeleteReason::from_byte(reason).ok_or(BodyError::Reason(reason))?;
                Record::Delete {
                    reason,
                    key: cursor.string()?,
                }
            }
            Opcode::DeadlinePut => Record::DeadlinePut {
                key: cursor.string()?,
                deadline: Deadline::at(cursor.u64()?),
            },
            Opcode::HashPut => Record::HashPut {
                key: cursor.string()?,
                deadline: Deadline::at(cursor.u64()?),
                fields: PackedHash::decode(cursor.rest())?,
            },
            Opcode::FlushDb => Record::FlushDb,
            Opcode::FlushAll => Record::FlushAll,
            Opcode::Clock => Record::Clock,
            Opcode::Tombstone => Record::Tombstone {
                key: cursor.string()?,
                item: Place {
                    position: cursor.u64()?,
                    class: cursor.u8()?,
                },
            },
            Opcode::Seal => Record::Seal { nonce: cursor.u64()? },
            Opcode::DropFile => Record::DropFile {
                file: FileId::read(&mut cursor)?,
            },
            Opcode::Ownership => {
                Ownership::decode(cursor.rest())?;
                Record::Ownership { body }
            }
            Opcode::Transaction => Record::Transaction {
                records: SubRecords::read(&mut cursor)?,
            },
            Opcode::EpochStart => {
                let (epoch, node, previous) = (cursor.epoch()?, cursor.node()?, cursor.epoch()?);
                let causes = cursor.u8()?;
                let reason = causes & !(u8::MAX << HORIZON_CAUSE_SHIFT);
                Record::EpochStart {
                    epoch,
                    node,
                    previous,
                    reason: EpochReason::from_byte(reason).ok_or(BodyError::Reason(causes))?,
                    horizon: Loss::read(causes >> HORIZON_CAUSE_SHIFT, &mut cursor)?,
                }
            }
            Opcode::Horizon => Record::Horizon(Horizon::read(&mut cursor)?),
            Opcode::IdempotencyPut => {
                let key = cursor.string()?;
                let deadline = Deadline::at(cursor.u64()?);
                if deadline.is_none() {
                    return Err(BodyError::NoDeadline);
                }
                let (record, is_merged) = match IdemRecord::decode_prefix(cursor.rest())? {
                    (record, []) => (record, false),
                    (record, [MERGED_MARK]) => (record, true),
                    _ => return Err(BodyError::TrailingBytes),
                };
                Record::IdempotencyPut {
                    key,
                    deadline,
                    record,
                    is_merged,
                }
            }
        };
        if cursor.is_at_end() {
            Ok(record)
        } else {
            Err(BodyError::TrailingBytes)
        }
    }
}

/// Appends a header and the body that `put_body` writes. Returns the checksum.
#[inline(always)]
pub(crate) fn encode_with(
    lsn: Lsn,
    time: UnixMs,
    opcode: u8,
    db: u8,
    out: &mut Vec<u8>,
    put_body: impl FnOnce(&mut Vec<u8>),
) -> u32 {
    let start = out.len();
    let mut header = [0; RECORD_HEADER_BYTES];
    header[8..16].copy_from_slice(&lsn.get().to_le_bytes());
    header[16..22].copy_from_slice(&time.get().to_le_bytes()[..6]);
    header[22..].copy_from_slice(&[opcode, db]);
    out.extend_from_slice(&header);
    put_body(out);
    let length = u32::try_from(out.len() - start - RECORD_HEADER_BYTES)
        .expect("512 MiB fit 32 bits")
        .to_le_bytes();
    // The checksum skips its own field. With the length in that place, one pass gives the same value as `record_crc`.
    let record = &mut out[start..];
    record[4..8].copy_from_slice(&length);
    let crc = crc32fast::hash(&record[4..]);
    record[..4].copy_from_slice(&length);
    record[4..8].copy_from_slice(&crc.to_le_bytes());
    crc
}

pub(super) fn record_crc(length: &[u8], after_crc: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(length);
    hasher.update(after_crc);
    hasher.finalize()
}
