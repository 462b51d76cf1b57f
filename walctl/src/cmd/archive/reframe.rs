//! Continues an archive from another node. All nodes have the same records, but each has its own segments and frames.

use idem_protocol::Lsn;
use idem_protocol::wal::{
    FRAME_HEADER_BYTES, FrameHeader, Predecessor, Record, Salt, SegmentHeader, segment_name,
};
use idem_wal::storage::Dir;
use idem_wal::storage::durable::write_all_at;

use super::store::Store;
use crate::exit::{Context, Error, Result};
use crate::log::{Cause, Gap, Log};
use crate::source::Source;

/// A segment is built in memory.
const SEGMENT_BYTES: usize = 16 << 20;

/// Appends the source's records below `end` in new segments. Stops at a gap and returns it.
pub(super) fn append(source: &Source, store: &mut Store, end: Lsn) -> Result<Option<Gap>> {
    let (mut log, mut gap) = (Log::open(source, store.end.unwrap_or_default()..end)?, None);
    while let Some(mut header) = store.next_header.filter(|_| gap.is_none()) {
        header.salt = Salt(getrandom::u64().context("reading random bytes")?.to_le_bytes());
        let (mut bytes, mut crc, mut end_lsn) = (Vec::new(), crc32fast::Hasher::new(), Lsn::ZERO);
        while bytes.len() < SEGMENT_BYTES
            && let Some(next) = log.next_record()?
        {
            let Ok(entry) = next.map_err(|found| gap = Some(found)) else {
                break;
            };
            let (lsn, record) = (entry.raw.lsn, entry.raw.bytes);
            if bytes.is_empty() {
                (header.first_lsn, header.epoch) = match entry.record {
                    Record::EpochStart { previous, .. } => (lsn, previous),
                    _ => (lsn, entry.epoch),
                };
                header.predecessor.take_if(|before| before.end_lsn != lsn);
                bytes = header.encode_page();
            }
            let payload_bytes = u32::try_from(record.len()).expect("a record fits a frame");
            bytes.extend(
                FrameHeader {
                    payload_bytes,
                    lsn,
                    synced: lsn,
                    count: 1,
                    seal: false,
                }
                .encode(header.salt),
            );
            bytes.extend(record);
            bytes.resize(bytes.len().next_multiple_of(8), 0);
            crc.update(record);
            end_lsn = entry.raw.end();
        }
        if bytes.is_empty() || gap.as_ref().is_some_and(|gap: &Gap| gap.from < end_lsn) {
            break;
        }
        bytes.extend(FrameHeader::seal(end_lsn, end_lsn).encode(header.salt));
        let (first_lsn, crc) = (header.first_lsn, crc.finalize());
        store.write(
            Dir::Wal,
            &segment_name(first_lsn),
            bytes.len() as u64,
            FRAME_HEADER_BYTES as u64,
            |to| write_all_at(to, 0, &bytes),
        )?;
        store.extend(first_lsn, end_lsn);
        let predecessor = Some(Predecessor {
            first_lsn,
            end_lsn,
            crc,
        });
        store.next_header = Some(SegmentHeader {
            predecessor,
            ..header
        });
    }
    match gap {
        Some(gap) if gap.cause == Cause::Retention => Err(Error::Overtaken),
        gap => Ok(gap.filter(|gap| gap.from < end)),
    }
}
