//! An index file as a stream of bytes in checked pages.

use crate::fault::{Fault, narrow, read_up_to};
use crate::output::Output;
use idem_wal::WriteError;
use idem_wal::storage::durable::read_exact_or_end;
use idem_wal::storage::{Dir, Storage, StorageFile};
use std::io;
use std::ops::Range;
use std::sync::Arc;

const PAGE_BYTES: u64 = 4096;
const TRAILER_BYTES: usize = 16;
/// The bytes of the stream in one page.
pub(crate) const PAYLOAD_BYTES: u64 = PAGE_BYTES - TRAILER_BYTES as u64;
/// The length of an entry, and of a pair of numbers. Everything in the stream is padded to a multiple of it.
pub(crate) const UNIT_BYTES: u64 = 16;
/// The CRC follows the salt and the page number in a trailer.
const CRC_AT: usize = 12;
/// The length of one write.
const WRITE_BYTES: u64 = 64 * PAGE_BYTES;
/// A name with a higher number is not an index, so that counting on from a stray file cannot overflow.
const NUMBER_MAX: u64 = u64::MAX / 2;

pub(crate) fn index_name(number: u64) -> String {
    format!("{number:020}.idx")
}

pub(crate) fn index_number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".idx")?.parse().ok()?;
    (index_name(number) == name && number <= NUMBER_MAX).then_some(number)
}

fn trailer(salt: u64, page: u64, payload: &[u8]) -> [u8; TRAILER_BYTES] {
    let mut trailer = (u128::from(page) << u64::BITS | u128::from(salt)).to_le_bytes();
    let mut crc = crc32fast::Hasher::new();
    crc.update(payload);
    crc.update(&trailer[..CRC_AT]);
    trailer[CRC_AT..].copy_from_slice(&crc.finalize().to_le_bytes());
    trailer
}

fn failed(number: u64) -> impl Fn(io::Error) -> Fault {
    move |error| Fault::Index(number, error.to_string()).caused_by(&error)
}

pub(crate) struct Pages<S: Storage> {
    pub(crate) number: u64,
    file: Arc<S::File>,
    bytes: u64,
    salt: u64,
}

impl<S: Storage> Pages<S> {
    pub(crate) fn open(storage: &S, number: u64) -> Result<Self, Fault> {
        let file = Arc::new(
            storage
                .open(Dir::Index, &index_name(number))
                .map_err(failed(number))?,
        );
        let bytes = file.len().map_err(failed(number))?;
        let mut salt = [0; 8];
        let at = bytes.min(PAGE_BYTES).saturating_sub(TRAILER_BYTES as u64);
        read_exact_or_end(&*file, at, &mut salt).map_err(failed(number))?;
        Ok(Pages {
            number,
            file,
            bytes,
            salt: u64::from_le_bytes(salt),
        })
    }

    /// Whether `reopened` is this file, with the same header. The salt is a hash of the header.
    pub(crate) fn is_same(&self, reopened: &Self, storage: &S) -> bool {
        let is_linked = storage.is_still_linked(Dir::Index, &index_name(self.number), &self.file, self.bytes);
        self.salt == reopened.salt && self.bytes == reopened.bytes && is_linked.unwrap_or(false)
    }

    /// Reads `length` bytes of the stream with one call.
    pub(crate) fn read(&self, start: u64, length: u64) -> Result<Vec<u8>, Fault> {
        if start.saturating_add(length) > self.bytes {
            return Err(self.fault(start));
        }
        let (offset, count) = Self::extent(&(start..start + length));
        let mut bytes = read_up_to(&*self.file, offset, count).map_err(failed(self.number))?;
        let skipped = narrow(start % PAYLOAD_BYTES);
        let filled = self.unpack(offset, &mut bytes)?;
        if filled < skipped + narrow(length) {
            return Err(self.fault(start));
        }
        bytes.truncate(skipped + narrow(length));
        bytes.drain(..skipped);
        Ok(bytes)
    }

    /// Reads the two numbers that begin the stream or a part.
    pub(crate) fn read_pair(&self, start: u64) -> Result<[u64; 2], Fault> {
        let bytes = self.read(start, UNIT_BYTES)?;
        let (numbers, _) = bytes.as_chunks();
        Ok([numbers[0], numbers[1]].map(u64::from_le_bytes))
    }

    /// Checks a range of the stream as the next start would find it: by name, and past the page cache.
    pub(crate) fn scrub(&self, storage: &S, range: &Range<u64>) -> Result<(), Fault> {
        let (offset, count) = Self::extent(range);
        let mut buffer = vec![0; narrow(count + PAGE_BYTES)];
        let aligned = buffer.as_ptr().align_offset(narrow(PAGE_BYTES));
        let bytes = &mut buffer[aligned..][..narrow(count)];
        let file = storage.open_uncached(Dir::Index, &index_name(self.number));
        // A second read after the short last page would be unaligned. Missing bytes fail their CRC.
        file.and_then(|file| file.read_at(offset, bytes))
            .map_err(failed(self.number))?;
        self.unpack(offset, &mut bytes[..narrow(count.min(self.bytes - offset))])
            .map(drop)
    }

    /// The offset and the length of the pages that hold a range of the stream.
    fn extent(range: &Range<u64>) -> (u64, u64) {
        let offset = range.start / PAYLOAD_BYTES * PAGE_BYTES;
        (offset, range.end.div_ceil(PAYLOAD_BYTES) * PAGE_BYTES - offset)
    }

    /// Checks the pages, moves their payloads to the front, and returns the length of those.
    fn unpack(&self, offset: u64, bytes: &mut [u8]) -> Result<usize, Fault> {
        let mut filled = 0;
        for at in (0..bytes.len()).step_by(narrow(PAGE_BYTES)) {
            let page = (offset + at as u64) / PAGE_BYTES;
            let end = bytes.len().min(at + narrow(PAGE_BYTES));
            let length = match bytes[at..end].split_last_chunk() {
                Some((payload, found)) if *found == trailer(self.salt, page, payload) => payload.len(),
                _ => return Err(self.fault(page * PAYLOAD_BYTES)),
            };
            bytes.copy_within(at..at + length, filled);
            filled += length;
        }
        Ok(filled)
    }

    /// Damage at this offset of the stream.
    pub(crate) fn fault(&self, at: u64) -> Fault {
        let offset = (at / PAYLOAD_BYTES).saturating_mul(PAGE_BYTES);
        Fault::Index(
            self.number,
            format!("offset {offset}: a page is damaged or missing"),
        )
    }
}

/// After an error, the caller must drop the writer.
pub(crate) struct PageWriter<S: Storage> {
    output: Output<S>,
    number: u64,
    salt: u64,
    /// The pages that are not written yet.
    pending: Vec<u8>,
    /// The length of the stream.
    pub(crate) end: u64,
}

impl<S: Storage> PageWriter<S> {
    pub(crate) fn create(storage: &S, number: u64, salt: u64) -> Result<Self, WriteError> {
        let output = Output::create(storage, Dir::Index, format!("{number}.tmp"))?;
        Ok(PageWriter {
            output,
            number,
            salt,
            pending: Vec::new(),
            end: 0,
        })
    }

    /// Appends `bytes`, padded to a multiple of [`UNIT_BYTES`].
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), WriteError> {
        for chunk in bytes.chunks(narrow(UNIT_BYTES)) {
            self.pending.extend_from_slice(chunk);
            self.pending
                .resize(self.pending.len().next_multiple_of(narrow(UNIT_BYTES)), 0);
            self.end += UNIT_BYTES;
            if self.end.is_multiple_of(PAYLOAD_BYTES) {
                self.end_page();
            }
            if self.pending.len() == narrow(WRITE_BYTES) {
                self.output.append(&self.pending)?;
                self.pending.clear();
            }
        }
        Ok(())
    }

    fn end_page(&mut self) {
        let payload = self.pending.chunks_exact(narrow(PAGE_BYTES)).remainder();
        if !payload.is_empty() {
            let trailer = trailer(self.salt, (self.end - 1) / PAYLOAD_BYTES, payload);
            self.pending.extend(trailer);
        }
    }

    pub(crate) fn publish(mut self) -> Result<Pages<S>, WriteError> {
        self.end_page();
        self.output.append(&self.pending)?;
        self.output.publish(index_name(self.number))?;
        Ok(Pages {
            number: self.number,
            file: self.output.file.clone(),
            bytes: self.output.bytes,
            salt: self.salt,
        })
    }
}
