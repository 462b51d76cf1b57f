//! The snapshot file format: header, items, trailer.
//!
//! Header: `0 "IDEMSNP1"; 8 format u32; 12 zero u32; 16 cluster id; 32 start lsn u64; 40 CRC-32 of 0–39`.
//!
//! Items are StringPut and HashPut records, with the lsn and time at which the server wrote them. A snapshot also has
//! the Horizon record, and on a shard the Ownership record. The trailer starts with a length that no record can have.
//!
//! A snapshot holds no completed record with a deadline; it names their result files instead. These File items come
//! first, so a reader of the list can stop after them.
//!
//! A snapshot is *fuzzy*: the server runs commands while it writes the items. Replaying the log from the start lsn
//! gives the exact state. The server publishes the file only after the log is synced to the trailer's end lsn.

use crate::cursor::{Cursor, put_epoch, u32_at};
use crate::results::{Bucket, ListedFile, Place};
use crate::wal::record::encode_with;
use crate::wal::{BodyError, HeaderError, RawRecord, Record, check_format};
use crate::{ClusterId, Epoch, HistoryEntry, Lsn, UnixMs};

/// The number of valid snapshots that a directory keeps. It takes as many new ones to free what they hold.
pub const SNAPSHOTS_RETAINED: u8 = 2;
/// The first eight bytes.
pub const MAGIC: [u8; 8] = *b"IDEMSNP1";
/// Bytes before the first item.
pub const SNAPSHOT_HEADER_BYTES: usize = 44;
/// Marks the trailer, in place of an item's length.
pub const TRAILER_MARK: u32 = u32::MAX;
/// The size of the trailer's mark and length.
pub const TRAILER_PREFIX_BYTES: usize = 8;
/// These opcodes never appear in a log.
const FILE_OPCODE: u8 = 65;
const TOMBSTONE_OPCODE: u8 = 66;
const HIDDEN_OPCODE: u8 = 67;

/// The header of a snapshot file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The format version.
    pub format: u32,
    /// The cluster id of the snapshot's log.
    pub cluster: ClusterId,
    /// The lsn at which replay starts. The file is named after it.
    pub start_lsn: Lsn,
}

impl SnapshotHeader {
    /// Encodes the header with its checksum.
    pub fn encode(&self) -> [u8; SNAPSHOT_HEADER_BYTES] {
        let mut out = [0; SNAPSHOT_HEADER_BYTES];
        out[..8].copy_from_slice(&MAGIC);
        out[8..12].copy_from_slice(&self.format.to_le_bytes());
        out[16..32].copy_from_slice(&self.cluster.0);
        out[32..40].copy_from_slice(&self.start_lsn.get().to_le_bytes());
        let crc = crc32fast::hash(&out[..40]);
        out[40..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Reads the header at the front of `bytes`.
    pub fn decode(bytes: &[u8]) -> Result<Self, HeaderError> {
        let bytes = bytes.get(..SNAPSHOT_HEADER_BYTES).ok_or(HeaderError::Damaged)?;
        if bytes[..8] != MAGIC || u32_at(bytes, 40) != crc32fast::hash(&bytes[..40]) {
            return Err(HeaderError::Damaged);
        }
        let format = check_format(u32_at(bytes, 8))?;
        let mut cursor = Cursor::new(&bytes[12..40]);
        let damaged = |_| HeaderError::Damaged;
        if cursor.u32().map_err(damaged)? != 0 {
            return Err(HeaderError::Damaged);
        }
        let cluster = ClusterId(cursor.array().map_err(damaged)?);
        Ok(SnapshotHeader {
            format,
            cluster,
            start_lsn: cursor.lsn().map_err(damaged)?,
        })
    }
}

/// One entry of a snapshot.
#[derive(Clone, Copy, Debug)]
pub enum SnapshotItem<'a> {
    /// A key, the horizon, or the Ownership record.
    Record(Record<'a>),
    /// A result file whose Seal lies below the snapshot's start.
    File(ListedFile),
    /// A hidden item of an earlier [`SnapshotItem::File`].
    Tombstone(Place, Bucket),
    /// The items in a range of buckets are hidden below a position.
    Hidden {
        /// The first bucket.
        first: Bucket,
        /// The last bucket.
        last: Bucket,
        /// The position.
        below: u64,
    },
}

impl<'a> SnapshotItem<'a> {
    /// Appends the item. `lsn` and `time` are the log's end and time.
    pub fn encode(&self, lsn: Lsn, time: UnixMs, db: u8, out: &mut Vec<u8>) {
        match *self {
            SnapshotItem::Record(record) => record.encode(lsn, time, db, out),
            SnapshotItem::File(file) => encode_with(lsn, time, FILE_OPCODE, db, out, |out| file.put(out)),
            SnapshotItem::Tombstone(item, bucket) => {
                encode_with(lsn, time, TOMBSTONE_OPCODE, db, out, |out| {
                    out.extend(item.position.to_le_bytes());
                    out.push(item.class);
                    out.extend(bucket.get().to_le_bytes());
                })
            }
            SnapshotItem::Hidden { first, last, below } => {
                encode_with(lsn, time, HIDDEN_OPCODE, db, out, |out| {
                    out.extend(first.get().to_le_bytes());
                    out.extend(last.get().to_le_bytes());
                    out.extend(below.to_le_bytes());
                })
            }
        };
    }

    /// Decodes the body of an item.
    pub fn decode(raw: &RawRecord<'a>) -> Result<Self, BodyError> {
        let mut cursor = Cursor::new(raw.body);
        let bucket = |number| Bucket::new(number).ok_or(BodyError::Bucket(number));
        let item = match raw.opcode {
            FILE_OPCODE => SnapshotItem::File(ListedFile::read(&mut cursor)?),
            TOMBSTONE_OPCODE => {
                let (position, class) = (cursor.u64()?, cursor.u8()?);
                SnapshotItem::Tombstone(Place { position, class }, bucket(cursor.u16()?)?)
            }
            HIDDEN_OPCODE => SnapshotItem::Hidden {
                first: bucket(cursor.u16()?)?,
                last: bucket(cursor.u16()?)?,
                below: cursor.u64()?,
            },
            _ => return raw.decode().map(SnapshotItem::Record),
        };
        cursor.is_at_end().then_some(item).ok_or(BodyError::TrailingBytes)
    }
}

/// The trailer of a snapshot file. Recovery uses it to check that the snapshot matches the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotTrailer {
    /// The log's end when the last item was written.
    pub end_lsn: Lsn,
    /// The epoch at `end_lsn`.
    pub epoch: Epoch,
    /// CRC of the record that ends at `end_lsn`, 0 at lsn 0.
    pub end_crc: u32,
    /// The log's time at `end_lsn`.
    pub log_time: UnixMs,
    /// The epoch history at `end_lsn`.
    pub history: Vec<HistoryEntry>,
    /// The number and key count of each non-empty database.
    pub databases: Vec<(u8, u64)>,
}

impl SnapshotTrailer {
    /// Appends the mark, the length and the fields. The caller then appends the checksum of the whole file.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut rest = Vec::new();
        rest.extend_from_slice(&self.end_lsn.get().to_le_bytes());
        put_epoch(&mut rest, self.epoch);
        rest.extend_from_slice(&self.end_crc.to_le_bytes());
        rest.extend_from_slice(&self.log_time.get().to_le_bytes());
        put_history(&mut rest, &self.history);
        let count = u32::try_from(self.databases.len()).expect("there are at most 256 databases");
        rest.extend_from_slice(&count.to_le_bytes());
        for (db, keys) in &self.databases {
            rest.push(*db);
            rest.extend_from_slice(&keys.to_le_bytes());
        }
        // The length includes the checksum.
        let length = u32::try_from(rest.len() + 4).expect("a trailer is far smaller than 4 GiB");
        out.extend_from_slice(&TRAILER_MARK.to_le_bytes());
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(&rest);
    }

    /// Decodes the bytes between the trailer's length and the checksum.
    pub fn decode(bytes: &[u8]) -> Result<Self, BodyError> {
        let mut cursor = Cursor::new(bytes);
        let end_lsn = cursor.lsn()?;
        let epoch = cursor.epoch()?;
        let end_crc = cursor.u32()?;
        let log_time = cursor.time()?.map_err(BodyError::Time)?;
        let history = read_history(&mut cursor)?;
        let mut databases = Vec::new();
        for _ in 0..cursor.u32()? {
            databases.push((cursor.u8()?, cursor.u64()?));
        }
        if !cursor.is_at_end() {
            return Err(BodyError::TrailingBytes);
        }
        Ok(SnapshotTrailer {
            end_lsn,
            epoch,
            end_crc,
            log_time,
            history,
            databases,
        })
    }
}

/// Appends a history: count, then epoch, nonce, node id, first lsn and mark of a recovery of each.
pub(crate) fn put_history(out: &mut Vec<u8>, history: &[HistoryEntry]) {
    let count = u32::try_from(history.len()).expect("a history has fewer than 2^32 epochs");
    out.extend_from_slice(&count.to_le_bytes());
    for entry in history {
        put_epoch(out, entry.epoch);
        out.extend_from_slice(&entry.node.0);
        out.extend_from_slice(&entry.first_lsn.get().to_le_bytes());
        out.push(entry.is_recovery.into());
    }
}

/// Reads a history. The count is untrusted, so the vector is not preallocated.
pub(crate) fn read_history(cursor: &mut Cursor<'_>) -> Result<Vec<HistoryEntry>, BodyError> {
    let count = cursor.u32()?;
    let mut history = Vec::new();
    for _ in 0..count {
        history.push(HistoryEntry {
            epoch: cursor.epoch()?,
            node: cursor.node()?,
            first_lsn: cursor.lsn()?,
            is_recovery: match cursor.u8()? {
                0 => false,
                1 => true,
                other => return Err(BodyError::Reason(other)),
            },
        });
    }
    Ok(history)
}
