//! Reads and validates a snapshot file in one pass.
//!
//! The reader checks the header, each item (CRC, lsn range, opcode), the trailer and its key counts, and the CRC of the
//! file. Recovery checks whether the snapshot matches the log.

use std::io;

use idem_protocol::results::ListedFile;
use idem_protocol::snapshot::{
    SNAPSHOT_HEADER_BYTES, SnapshotHeader, SnapshotItem, SnapshotTrailer, TRAILER_MARK, TRAILER_PREFIX_BYTES,
};
use idem_protocol::wal::{
    HeaderError, RECORD_BYTES_MAX, RECORD_HEADER_BYTES, RawRecord, Record, RecordError, parse_snapshot_name,
};
use idem_protocol::{ClusterId, Lsn, UnixMs};

use super::window::Window;
use crate::storage::durable::read_exact_or_end;
use crate::storage::{Dir, Storage, StorageFile};

/// The size limit of a trailer. Real trailers are far smaller.
const TRAILER_BYTES_MAX: u32 = 64 << 20;

/// A snapshot that was read to its end and found valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The file name.
    pub name: String,
    /// The decoded header.
    pub header: SnapshotHeader,
    /// The decoded trailer.
    pub trailer: SnapshotTrailer,
    /// The result files whose Seal lies below the start.
    pub files: Vec<ListedFile>,
    /// The number of items.
    pub items: u64,
    /// The file length.
    pub bytes: u64,
}

/// Why a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotProblem {
    /// The file is corrupt, truncated or inconsistent. Recovery falls back to an older snapshot.
    #[error("{what} at offset {offset}")]
    Damaged {
        /// A description of the damage.
        what: String,
        /// The file offset of the damage.
        offset: u64,
        /// The stored and the computed CRC, for a CRC mismatch.
        crcs: Option<(u32, u32)>,
    },
    /// A read failed. Recovery falls back to an older snapshot.
    #[error("cannot be read at offset {offset}: {error}")]
    Unreadable {
        /// The operating system's error.
        error: io::Error,
        /// How far the file was read.
        offset: u64,
    },
    /// The header is intact, but its format is too old or too new.
    #[error("it has {}", HeaderError::OtherFormat(*.0))]
    OtherFormat(u32),
    /// The header is intact, but belongs to another cluster.
    #[error("it belongs to cluster {0}")]
    OtherCluster(ClusterId),
}

fn damaged(what: impl Into<String>, offset: u64) -> SnapshotProblem {
    SnapshotProblem::Damaged {
        what: what.into(),
        offset,
        crcs: None,
    }
}

fn unreadable(offset: u64) -> impl FnOnce(io::Error) -> SnapshotProblem {
    move |error| SnapshotProblem::Unreadable { error, offset }
}

/// An item whose framing or checksum is wrong.
fn bad_item(error: RecordError, offset: u64) -> SnapshotProblem {
    SnapshotProblem::Damaged {
        what: error.to_string(),
        offset,
        crcs: match error {
            RecordError::Crc { expected, found } => Some((expected, found)),
            RecordError::Short { .. } | RecordError::TooLong(_) => None,
        },
    }
}

/// Reads only the header, which is enough to detect a foreign file.
pub(crate) fn read_header<S: Storage>(storage: &S, name: &str) -> Result<SnapshotHeader, SnapshotProblem> {
    let mut bytes = [0; SNAPSHOT_HEADER_BYTES];
    let file = storage.open(Dir::Snap, name).map_err(unreadable(0))?;
    let read = read_exact_or_end(&file, 0, &mut bytes).map_err(unreadable(0))?;
    let header = decode_header(&bytes[..read])?;
    check_name(&header, parse_snapshot_name(name))?;
    Ok(header)
}

/// Reads only the list of result files, up to the valid item or trailer that ends it.
pub(crate) fn read_file_list(file: impl StorageFile) -> Result<Vec<ListedFile>, SnapshotProblem> {
    let mut reader = Reader::open(file)?;
    while !reader.keys.is_past_files && reader.step(&mut |_, _| {})?.is_none() {}
    Ok(reader.keys.files)
}

fn decode_header(bytes: &[u8]) -> Result<SnapshotHeader, SnapshotProblem> {
    SnapshotHeader::decode(bytes).map_err(|error| match error {
        HeaderError::OtherFormat(format) => SnapshotProblem::OtherFormat(format),
        HeaderError::Damaged => damaged("damaged header", 0),
    })
}

fn check_name(header: &SnapshotHeader, named: Option<Lsn>) -> Result<(), SnapshotProblem> {
    if named == Some(header.start_lsn) {
        return Ok(());
    }
    Err(damaged(
        format!(
            "the file name does not match start lsn {} in the header",
            header.start_lsn
        ),
        0,
    ))
}

/// Reads `snap/<name>` and calls `item` for each item. After an error the caller must discard the items it received.
pub fn read<S: Storage>(
    storage: &S,
    name: &str,
    cluster: Option<ClusterId>,
    item: &mut dyn FnMut(&RawRecord<'_>, &SnapshotItem<'_>),
) -> Result<Snapshot, SnapshotProblem> {
    let file = storage.open(Dir::Snap, name).map_err(unreadable(0))?;
    let mut check = |header: &SnapshotHeader| {
        check_name(header, parse_snapshot_name(name))?;
        match cluster {
            Some(cluster) if cluster != header.cluster => Err(SnapshotProblem::OtherCluster(header.cluster)),
            _ => Ok(()),
        }
    };
    read_file(file, name, &mut check, item)
}

/// Like [`read`], for any open file. `check` can reject the header before the first item. `name` is only copied into
/// the result.
pub fn read_file<F: StorageFile>(
    file: F,
    name: &str,
    check: &mut dyn FnMut(&SnapshotHeader) -> Result<(), SnapshotProblem>,
    item: &mut dyn FnMut(&RawRecord<'_>, &SnapshotItem<'_>),
) -> Result<Snapshot, SnapshotProblem> {
    let mut reader = Reader::open(file)?;
    check(&reader.header)?;
    loop {
        if let Some(trailer) = reader.step(item)? {
            return Ok(Snapshot {
                name: name.to_owned(),
                header: reader.header,
                trailer,
                files: reader.keys.files,
                items: reader.items,
                bytes: reader.window.file_bytes(),
            });
        }
    }
}

struct Reader<F> {
    window: Window<F>,
    header: SnapshotHeader,
    crc: crc32fast::Hasher,
    keys: KeyCounts,
    items: u64,
    newest: (Lsn, UnixMs),
}

impl<F: StorageFile> Reader<F> {
    fn open(file: F) -> Result<Self, SnapshotProblem> {
        let mut window = Window::new(file, 0).map_err(unreadable(0))?;
        let mut crc = crc32fast::Hasher::new();
        let header = decode_header(window.peek(SNAPSHOT_HEADER_BYTES).map_err(unreadable(0))?)?;
        window.advance(SNAPSHOT_HEADER_BYTES);
        crc.update(window.consumed(SNAPSHOT_HEADER_BYTES));
        Ok(Reader {
            window,
            header,
            crc,
            keys: KeyCounts::default(),
            items: 0,
            newest: (header.start_lsn, UnixMs::ZERO),
        })
    }

    /// Passes the next item to `item`, or returns the trailer.
    fn step(
        &mut self,
        item: &mut dyn FnMut(&RawRecord<'_>, &SnapshotItem<'_>),
    ) -> Result<Option<SnapshotTrailer>, SnapshotProblem> {
        let window = &mut self.window;
        let newest = self.newest;
        let offset = window.offset();
        let prefix = window.peek(TRAILER_PREFIX_BYTES).map_err(unreadable(offset))?;
        if prefix.len() < TRAILER_PREFIX_BYTES {
            return Err(damaged("ends without a trailer", offset));
        }
        let word =
            |at: usize| u32::from_le_bytes(prefix[at..at + 4].try_into().expect("four bytes were sliced"));
        let length = word(0);
        let trailer_length = word(4);
        if length == TRAILER_MARK {
            let trailer = read_trailer(window, trailer_length, &mut self.crc)?;
            self.keys.check(&trailer, offset)?;
            if trailer.end_lsn < newest.0 || trailer.log_time < newest.1 {
                return Err(damaged("an item is newer than the snapshot's end", offset));
            }
            return Ok(Some(trailer));
        }
        let size = RECORD_HEADER_BYTES as u64 + u64::from(length);
        if size > RECORD_BYTES_MAX || size > window.left() {
            return Err(damaged(format!("item of {size} bytes"), offset));
        }
        let size = usize::try_from(size).expect("512 MiB fit usize");
        let bytes = window.peek(size).map_err(unreadable(offset))?;
        let raw = RawRecord::parse(bytes).map_err(|error| bad_item(error, offset))?;
        let record = SnapshotItem::decode(&raw).map_err(|error| damaged(error.to_string(), offset))?;
        if raw.lsn < newest.0 || raw.time < newest.1 {
            return Err(damaged("items go back in lsn or time", offset));
        }
        self.newest = (raw.lsn, raw.time);
        self.keys.count(raw.db, &record, offset)?;
        item(&raw, &record);
        self.items += 1;
        window.advance(size);
        self.crc.update(window.consumed(size));
        Ok(None)
    }
}

fn read_trailer<F: StorageFile>(
    window: &mut Window<F>,
    length: u32,
    crc: &mut crc32fast::Hasher,
) -> Result<SnapshotTrailer, SnapshotProblem> {
    let offset = window.offset();
    let whole = TRAILER_PREFIX_BYTES as u64 + u64::from(length);
    if !(4..=TRAILER_BYTES_MAX).contains(&length) || whole != window.left() {
        return Err(damaged(
            "the trailer length does not match the file length",
            offset,
        ));
    }
    let size = usize::try_from(whole).expect("64 MiB fit usize");
    let bytes = window.peek(size).map_err(unreadable(offset))?;
    if bytes.len() < size {
        return Err(damaged("ends within the trailer", offset));
    }
    let (fields, stored) = bytes.split_at(size - 4);
    crc.update(fields);
    let found = std::mem::take(crc).finalize();
    let expected = u32::from_le_bytes(stored.try_into().expect("four bytes were split off"));
    if expected != found {
        return Err(SnapshotProblem::Damaged {
            what: format!("CRC {found:08x} of the whole file instead of {expected:08x}"),
            offset,
            crcs: Some((expected, found)),
        });
    }
    let trailer = SnapshotTrailer::decode(&fields[TRAILER_PREFIX_BYTES..]);
    window.advance(size);
    trailer.map_err(|error| damaged(error.to_string(), offset))
}

/// Keys per database, as the trailer counts them.
#[derive(Default)]
struct KeyCounts {
    counts: std::collections::BTreeMap<u8, u64>,
    files: Vec<ListedFile>,
    is_past_files: bool,
}

impl KeyCounts {
    fn count(&mut self, db: u8, item: &SnapshotItem<'_>, offset: u64) -> Result<(), SnapshotProblem> {
        self.is_past_files |= !matches!(item, SnapshotItem::File(_));
        match item {
            SnapshotItem::File(_) if self.is_past_files => {
                return Err(damaged("a result file follows other items", offset));
            }
            SnapshotItem::File(file) => {
                self.files.push(*file);
                return Ok(());
            }
            SnapshotItem::Tombstone(..) | SnapshotItem::Hidden { .. } => return Ok(()),
            SnapshotItem::Record(Record::StringPut { .. } | Record::HashPut { .. }) => {}
            SnapshotItem::Record(Record::Ownership { .. } | Record::Horizon(_)) => return Ok(()),
            SnapshotItem::Record(other) => {
                return Err(damaged(
                    format!("unexpected {} record among the items", other.opcode().name()),
                    offset,
                ));
            }
        }
        *self.counts.entry(db).or_default() += 1;
        Ok(())
    }

    fn check(&self, trailer: &SnapshotTrailer, offset: u64) -> Result<(), SnapshotProblem> {
        let counted = self.counts.iter().map(|(db, keys)| (*db, *keys));
        if counted.eq(trailer.databases.iter().copied().filter(|(_, keys)| *keys > 0)) {
            Ok(())
        } else {
            Err(damaged(
                "the key counts in the trailer do not match the items",
                offset,
            ))
        }
    }
}

/// Returns the sorted start lsns of the snapshots, and the invalid names that end in `.snap`.
pub(crate) fn list<S: Storage>(storage: &S) -> io::Result<(Vec<Lsn>, Vec<String>)> {
    let mut starts = Vec::new();
    let mut misnamed = Vec::new();
    for name in storage.list(Dir::Snap)? {
        match parse_snapshot_name(&name) {
            Some(start) => starts.push(start),
            None if name.ends_with(".snap") => misnamed.push(name),
            None => {}
        }
    }
    starts.sort_unstable();
    Ok((starts, misnamed))
}
