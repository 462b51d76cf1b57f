//! The entries of an index in one range of hashes. Their filter and their fences stay in memory.

use crate::fault::Fault;
use crate::filter::Filter;
use crate::pages::{PAYLOAD_BYTES, PageWriter, Pages};
use idem_protocol::cursor::{Cursor, Short};
use idem_wal::WriteError;
use idem_wal::storage::Storage;
use std::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The most pages that a scan reads with one call.
const READ_PAGES: usize = 32;

/// Entries sort by hash, then by file, then by offset.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry(u128);

impl Entry {
    pub(crate) fn new(hash: u64, address: u64, item_bytes: u64) -> Entry {
        let shift = item_bytes.ilog2() - 3;
        let hint = u64::from(shift) << 3 | (item_bytes >> shift) & 7;
        Entry(u128::from(hash) << 64 | u128::from(address << 8 | hint))
    }

    pub(crate) fn hash(self) -> u64 {
        (self.0 >> 64) as u64
    }

    pub(crate) fn address(self) -> u64 {
        (self.0 << 64 >> 72) as u64
    }

    pub(crate) fn with_address(self, address: u64) -> Entry {
        Entry(self.0 ^ u128::from(self.address() ^ address) << 8)
    }

    /// At most an eighth more than the item's length.
    pub(crate) fn item_bytes_max(self) -> u64 {
        let hint = self.0.to_le_bytes()[0];
        u64::from(9 + hint % 8) << (hint / 8)
    }
}

#[derive(Default)]
pub(crate) struct Part {
    pub(crate) filter: Filter,
    pub(crate) fences: Box<[u64]>,
    /// The XOR of the fences. A wrong fence would lead a lookup to the wrong page.
    fence_sum: u64,
    /// The place of the entries in the stream.
    entries: Range<u64>,
    /// The end of the part in the stream.
    pub(crate) end: u64,
    /// The CRC of the summary.
    crc: u32,
    /// The summary in memory has failed that CRC.
    is_bad: AtomicBool,
}

impl Part {
    /// Appends a part with these sorted entries.
    pub(crate) fn write<S: Storage>(out: &mut PageWriter<S>, entries: &[Entry]) -> Result<Part, WriteError> {
        let mut hashes: Vec<u64> = entries.iter().map(|entry| entry.hash()).collect();
        let start = out.end + 16;
        let offsets = (start..).step_by(16).zip(&hashes);
        let fences = offsets.filter(|(at, _)| *at == start || at.is_multiple_of(PAYLOAD_BYTES));
        let fences: Box<[u64]> = fences.map(|(_, hash)| *hash).collect();
        hashes.dedup();
        let mut part = Part {
            filter: Filter::build(&hashes).unwrap_or_default(),
            fence_sum: xor(&fences),
            fences,
            entries: start..start + size_of_val(entries) as u64,
            ..Part::default()
        };
        let summary = part.summary();
        out.append(
            [entries.len() as u64, summary.len() as u64]
                .map(u64::to_le_bytes)
                .as_flattened(),
        )?;
        entries
            .iter()
            .try_for_each(|entry| out.append(&entry.0.to_le_bytes()))?;
        out.append(&summary)?;
        (part.end, part.crc) = (out.end, crc32fast::hash(&summary));
        Ok(part)
    }

    /// Loads the part at offset `at` of the stream.
    pub(crate) fn load<S: Storage>(pages: &Pages<S>, at: u64) -> Result<Part, Fault> {
        let [count, length] = pages.read_pair(at)?;
        let entries = at + 16..count.saturating_mul(16).saturating_add(at + 16);
        let summary = pages.read(entries.end, length)?;
        let mut part = Part::decode(&mut Cursor::new(&summary)).map_err(|_| pages.fault(at))?;
        // Some known hashes detect a filter from a build with another layout.
        if !part
            .fences
            .iter()
            .take(8)
            .all(|hash| part.filter.may_contain(*hash))
        {
            return Err(pages.fault(at));
        }
        part.end = entries.end + length.next_multiple_of(16);
        (part.entries, part.crc) = (entries, crc32fast::hash(&summary));
        Ok(part)
    }

    fn summary(&self) -> Vec<u8> {
        let mut out = Vec::from((self.fences.len() as u64).to_le_bytes());
        out.extend(self.fences.iter().flat_map(|fence| fence.to_le_bytes()));
        self.filter.put(&mut out);
        out
    }

    fn decode(summary: &mut Cursor<'_>) -> Result<Part, Short> {
        let fences: Box<[u64]> = (0..summary.u64()?)
            .map(|_| summary.u64())
            .collect::<Result<_, _>>()?;
        Ok(Part {
            filter: Filter::read(summary)?,
            fence_sum: xor(&fences),
            fences,
            ..Part::default()
        })
    }

    pub(crate) fn may_contain(&self, hash: u64) -> bool {
        self.is_bad.load(Relaxed) || self.filter.may_contain(hash)
    }

    /// Whether [`Part::check_memory`] has ever failed.
    pub(crate) fn is_bad(&self) -> bool {
        self.is_bad.load(Relaxed)
    }

    /// Whether the summary in memory is intact. If not, all readers stop using it.
    pub(crate) fn check_memory(&self) -> bool {
        let is_intact = crc32fast::hash(&self.summary()) == self.crc;
        self.is_bad.fetch_or(!is_intact, Relaxed);
        is_intact
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (size_of::<Part>() + size_of_val(&*self.fences) + size_of_val(&*self.filter.cells)) as u64
    }

    /// Visits the entries with these hashes in descending order, until `visit` returns false.
    pub(crate) fn scan<S: Storage>(
        &self,
        pages: &Pages<S>,
        hashes: &RangeInclusive<u64>,
        visit: &mut impl FnMut(Entry) -> bool,
    ) -> Result<(), Fault> {
        if self.is_bad.load(Relaxed) || xor(&self.fences) != self.fence_sum {
            return Part::load(pages, self.entries.start - 16)?.scan(pages, hashes, visit);
        }
        let offset = |fence: usize| {
            let page = self.entries.start / PAYLOAD_BYTES + fence as u64;
            (page * PAYLOAD_BYTES).clamp(self.entries.start, self.entries.end)
        };
        // The page before an equal fence can end with the same hash.
        let first = self
            .fences
            .partition_point(|fence| fence < hashes.start())
            .saturating_sub(1);
        let end = self.fences.partition_point(|fence| fence <= hashes.end());
        for from in (first..end).step_by(READ_PAGES).rev() {
            let bytes = pages.read(offset(from), offset(end.min(from + READ_PAGES)) - offset(from))?;
            let entries = bytes
                .as_chunks()
                .0
                .iter()
                .map(|bytes| Entry(u128::from_le_bytes(*bytes)));
            if !entries
                .rev()
                .filter(|entry| hashes.contains(&entry.hash()))
                .all(&mut *visit)
            {
                break;
            }
        }
        Ok(())
    }
}

fn xor(words: &[u64]) -> u64 {
    words.iter().fold(0, |sum, word| sum ^ word)
}
