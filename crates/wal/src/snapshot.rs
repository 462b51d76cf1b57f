//! Writes snapshot files.
//!
//! A snapshot is *fuzzy*: the server collects its items between commands. Replaying the log from its start lsn gives
//! the exact state.
//!
//! This module writes and syncs the file under a temporary name. [`crate::housekeeping`] publishes it once the log is
//! durable up to the snapshot's end. [`crate::reader::snapshot`] reads it.

use std::io;

use crc32fast::Hasher;
use idem_protocol::snapshot::{SnapshotHeader, SnapshotTrailer};
use idem_protocol::wal::FORMAT_VERSION;
use idem_protocol::{ClusterId, Lsn};

use crate::error::WriteError;
use crate::storage::durable::{sync_file, widen, write_all_at};
use crate::storage::{Dir, Storage};

/// The suffix of an unpublished snapshot. A start removes such files.
pub const SNAPSHOT_TEMPORARY_SUFFIX: &str = ".tmp";

/// The file is synced at this interval. One large sync at the end would delay the syncs of the log.
const SYNC_EVERY_BYTES: u64 = 4 << 20;

/// A snapshot in progress. Dropping it before [`SnapshotWriter::finish`] removes the file.
pub struct SnapshotWriter<S: Storage> {
    storage: S,
    file: S::File,
    temporary: String,
    start: Lsn,
    offset: u64,
    synced: u64,
    crc: Hasher,
    finished: bool,
}

/// A complete, synced snapshot that is not published yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishedSnapshot {
    /// The current file name in `snap`.
    pub temporary: String,
    /// The lsn at which replay starts.
    pub start: Lsn,
    /// The log must be synced up to this lsn before the snapshot is published.
    pub end: Lsn,
    /// The file length.
    pub bytes: u64,
}

impl<S: Storage> SnapshotWriter<S> {
    /// Creates the file. `start` is the end of the log before the first item is collected.
    pub fn begin(storage: S, cluster: ClusterId, start: Lsn) -> io::Result<Self> {
        let temporary = format!("{:020}{SNAPSHOT_TEMPORARY_SUFFIX}", start.get());
        let file = storage.create(Dir::Snap, &temporary)?;
        let mut writer = SnapshotWriter {
            storage,
            file,
            temporary,
            start,
            offset: 0,
            synced: 0,
            crc: Hasher::new(),
            finished: false,
        };
        writer.put(
            &SnapshotHeader {
                format: FORMAT_VERSION,
                cluster,
                start_lsn: start,
            }
            .encode(),
        )?;
        Ok(writer)
    }

    /// Appends whole records, encoded as in the log. After an error the caller must drop the writer.
    ///
    /// File items must come first. Their files must be synced before the publication.
    pub fn items(&mut self, records: &[u8]) -> Result<(), WriteError> {
        self.put(records).map_err(WriteError::Retry)?;
        if self.offset - self.synced >= SYNC_EVERY_BYTES {
            sync_file(&self.storage, &self.file, Dir::Snap, &self.temporary)?;
            self.synced = self.offset;
        }
        Ok(())
    }

    /// Completes and syncs the file, which keeps its temporary name. An error removes the file.
    pub fn finish(mut self, trailer: &SnapshotTrailer) -> Result<FinishedSnapshot, WriteError> {
        assert!(
            trailer.end_lsn >= self.start,
            "a snapshot ends at or after its start"
        );
        let mut bytes = Vec::new();
        let mut crc = self.crc.clone();
        trailer.encode(&mut bytes);
        crc.update(&bytes);
        bytes.extend(crc.finalize().to_le_bytes());
        self.put(&bytes).map_err(WriteError::Retry)?;
        sync_file(&self.storage, &self.file, Dir::Snap, &self.temporary)?;
        self.finished = true;
        let temporary = std::mem::take(&mut self.temporary);
        Ok(FinishedSnapshot {
            temporary,
            start: self.start,
            end: trailer.end_lsn,
            bytes: self.offset,
        })
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        write_all_at(&self.file, self.offset, bytes)?;
        self.crc.update(bytes);
        self.offset += widen(bytes.len());
        Ok(())
    }
}

impl<S: Storage> Drop for SnapshotWriter<S> {
    fn drop(&mut self) {
        if !self.finished {
            // If this fails, the next start removes the file.
            let _ = self.storage.remove(Dir::Snap, &self.temporary);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::sim::SimDisk;

    fn disk() -> SimDisk {
        let disk = SimDisk::new();
        disk.storage().create_dir(Dir::Snap).unwrap();
        disk.settle();
        disk
    }

    fn begin(disk: &SimDisk) -> SnapshotWriter<crate::storage::sim::SimStorage> {
        SnapshotWriter::begin(disk.storage(), ClusterId([9; 16]), Lsn::new(40)).unwrap()
    }

    fn trailer() -> SnapshotTrailer {
        SnapshotTrailer {
            end_lsn: Lsn::new(90),
            ..SnapshotTrailer::default()
        }
    }

    #[test]
    fn a_finished_snapshot_is_durable_and_ends_with_its_checksum() {
        let disk = disk();
        let mut writer = begin(&disk);
        writer.items(b"first").unwrap();
        writer.items(b"second").unwrap();
        let finished = writer.finish(&trailer()).unwrap();
        assert_eq!((finished.start, finished.end), (Lsn::new(40), Lsn::new(90)));
        disk.storage().sync_dir(Dir::Snap).unwrap();
        disk.power_loss(&mut |_| 0);
        let bytes = disk.bytes(Dir::Snap, &finished.temporary).unwrap();
        let (body, crc) = bytes.split_at(bytes.len() - 4);
        assert_eq!(crc, crc32fast::hash(body).to_le_bytes());
        assert_eq!(SnapshotHeader::decode(body).unwrap().start_lsn, Lsn::new(40));
        assert_eq!(&body[44..55], b"firstsecond");
        assert_eq!(SnapshotTrailer::decode(&body[55 + 8..]).unwrap(), trailer());
        let length = u32::from_le_bytes(body[59..63].try_into().unwrap());
        assert_eq!(
            usize::try_from(length).unwrap(),
            bytes.len() - 63,
            "length of the rest, checksum included"
        );
    }

    #[test]
    fn an_abandoned_snapshot_is_removed() {
        let disk = disk();
        drop(begin(&disk));
        assert_eq!(disk.names(Dir::Snap), Vec::<String>::new());
        disk.set_space(Some(60));
        let mut writer = begin(&disk);
        assert!(writer.items(&[1; 100]).is_err());
        drop(writer);
        assert_eq!(disk.names(Dir::Snap), Vec::<String>::new());
        let writer = begin(&disk);
        assert!(matches!(writer.finish(&trailer()), Err(WriteError::Retry(_))));
        assert_eq!(disk.names(Dir::Snap), Vec::<String>::new());
    }

    #[test]
    fn a_failed_sync_is_fatal() {
        let disk = disk();
        let writer = begin(&disk);
        disk.fail_sync_at(1, 0);
        assert!(matches!(writer.finish(&trailer()), Err(WriteError::Fatal(_))));

        let disk = self::disk();
        let mut writer = begin(&disk);
        disk.fail_sync_at(1, 0);
        let piece = vec![1; 1 << 20];
        let failed = (0..4).map(|_| writer.items(&piece)).find(Result::is_err);
        assert!(matches!(failed, Some(Err(WriteError::Fatal(_)))));
        std::mem::forget(writer);
    }
}
