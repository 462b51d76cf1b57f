//! The entries of an index in one range of hashes. Their filter and their fences stay in memory.

use crate::fault::{Fault, narrow};
use crate::filter::Filter;
use crate::pages::{PAYLOAD_BYTES, PageWriter, Pages, UNIT_BYTES};
use idem_protocol::cursor::{Cursor, Short};
use idem_wal::WriteError;
use idem_wal::storage::Storage;
use std::ops::{ControlFlow, Range, RangeInclusive};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The most pages that a scan reads with one call.
const READ_PAGES: usize = 32;
/// A load looks up this many fences in the filter. That detects a filter from a build with another layout.
const PROBED_FENCES: usize = 8;
/// The lowest bits of an entry hold the size hint, which is a small floating-point number.
const HINT_BITS: u32 = 8;
/// The hint keeps this many bits of the length, after its leading one.
const MANTISSA_BITS: u32 = 3;
const LEADING_ONE: u64 = 1 << MANTISSA_BITS;

/// Entries sort by hash, then by file, then by offset.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry(u128);

impl Entry {
    pub(crate) fn new(hash: u64, address: u64, item_bytes: u64) -> Entry {
        let exponent = item_bytes.ilog2() - MANTISSA_BITS;
        let mantissa = (item_bytes >> exponent) - LEADING_ONE;
        Entry::pack(hash, address, (u64::from(exponent) << MANTISSA_BITS) | mantissa)
    }

    fn pack(hash: u64, address: u64, hint: u64) -> Entry {
        Entry((u128::from(hash) << u64::BITS) | u128::from((address << HINT_BITS) | hint))
    }

    #[expect(clippy::cast_possible_truncation, reason = "the hash is cut off")]
    fn address_and_hint(self) -> u64 {
        self.0 as u64
    }

    fn hint(self) -> u64 {
        self.address_and_hint() % (1 << HINT_BITS)
    }

    pub(crate) fn hash(self) -> u64 {
        (self.0 >> 64) as u64
    }

    pub(crate) fn address(self) -> u64 {
        self.address_and_hint() >> HINT_BITS
    }

    pub(crate) fn with_address(self, address: u64) -> Entry {
        Entry::pack(self.hash(), address, self.hint())
    }

    /// At most an eighth more than the item's length.
    pub(crate) fn item_bytes_max(self) -> u64 {
        let exponent = self.hint() >> MANTISSA_BITS;
        let mantissa = self.hint() % LEADING_ONE;
        // The hint has rounded the length down.
        (LEADING_ONE + mantissa + 1) << exponent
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
        assert!(
            entries.is_sorted(),
            "the fences would lead a lookup past an unsorted entry"
        );
        let mut hashes: Vec<u64> = entries.iter().map(|entry| entry.hash()).collect();
        let start = out.end + UNIT_BYTES;
        let offsets = (start..).step_by(narrow(UNIT_BYTES)).zip(&hashes);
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
        part.end = out.end;
        part.crc = crc32fast::hash(&summary);
        Ok(part)
    }

    /// Loads the part at offset `at` of the stream.
    pub(crate) fn load<S: Storage>(pages: &Pages<S>, at: u64) -> Result<Part, Fault> {
        let [count, length] = pages.read_pair(at)?;
        let start = at + UNIT_BYTES;
        let entries = start..start.saturating_add(count.saturating_mul(UNIT_BYTES));
        let summary = pages.read(entries.end, length)?;
        let mut part = Part::decode(&mut Cursor::new(&summary)).map_err(|_| pages.fault(at))?;
        let mut known_hashes = part.fences.iter().take(PROBED_FENCES);
        if !known_hashes.all(|hash| part.filter.may_contain(*hash)) {
            return Err(pages.fault(at));
        }
        part.end = entries.end + length.next_multiple_of(UNIT_BYTES);
        part.entries = entries;
        part.crc = crc32fast::hash(&summary);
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

    pub(crate) fn keys(&self) -> u64 {
        (self.entries.end - self.entries.start) / UNIT_BYTES
    }

    /// Visits the entries with these hashes in descending order, until `visit` breaks.
    pub(crate) fn scan<S: Storage>(
        &self,
        pages: &Pages<S>,
        hashes: &RangeInclusive<u64>,
        visit: &mut impl FnMut(Entry) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        if self.is_bad.load(Relaxed) || xor(&self.fences) != self.fence_sum {
            // The summary in memory is damaged, so the one on disk serves.
            return Part::load(pages, self.entries.start - UNIT_BYTES)?.scan(pages, hashes, visit);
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
            let (entries, _) = bytes.as_chunks();
            let entries = entries
                .iter()
                .rev()
                .map(|bytes| Entry(u128::from_le_bytes(*bytes)));
            for entry in entries.filter(|entry| hashes.contains(&entry.hash())) {
                if visit(entry).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

fn xor(words: &[u64]) -> u64 {
    words.iter().fold(0, |sum, word| sum ^ word)
}
