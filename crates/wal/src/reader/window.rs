//! A buffered sequential reader.
//!
//! The buffer grows by 1 MiB per read, so it never exceeds the bytes that the file really has. A failed read is an
//! error, never the end of the file.

use std::io;

use crate::storage::StorageFile;

/// The size of one read.
const CHUNK_BYTES: usize = 1 << 20;

pub(crate) struct Window<F> {
    file: F,
    file_bytes: u64,
    buffer: Vec<u8>,
    /// The index of the first unconsumed byte in `buffer`.
    start: usize,
    /// Offset in the file of `buffer[start]`.
    offset: u64,
    /// The minimum size of one read.
    read_ahead: usize,
}

impl<F: StorageFile> Window<F> {
    pub(crate) fn new(file: F, offset: u64) -> io::Result<Self> {
        let file_bytes = file.len()?;
        Ok(Window {
            file,
            file_bytes,
            buffer: Vec::new(),
            start: 0,
            offset,
            read_ahead: CHUNK_BYTES,
        })
    }

    /// Offset in the file of the next byte.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// The file's length when it was opened.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// The number of unconsumed bytes in the file.
    pub(crate) fn left(&self) -> u64 {
        self.file_bytes.saturating_sub(self.offset)
    }

    /// Moves to `offset`, discards the buffer and rereads the file length.
    pub(crate) fn seek(&mut self, offset: u64) -> io::Result<()> {
        self.buffer.clear();
        self.start = 0;
        self.file_bytes = self.file.len()?;
        self.offset = offset;
        Ok(())
    }

    /// Discards the buffer without a system call. Later reads fetch about `bytes` at a time.
    pub(crate) fn expect_more(&mut self, bytes: u64) {
        self.buffer.clear();
        self.buffer.shrink_to(2 * CHUNK_BYTES);
        self.start = 0;
        self.read_ahead = usize::try_from(bytes).unwrap_or(usize::MAX).min(CHUNK_BYTES);
    }

    /// Reads at any offset, bypassing the buffer.
    pub(crate) fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        crate::storage::durable::read_exact_or_end(&self.file, offset, buf)
    }

    /// Reserves room for `count` verified bytes. This avoids the overshoot of a doubling buffer.
    pub(crate) fn reserve(&mut self, count: usize) -> io::Result<()> {
        self.buffer.drain(..self.start);
        self.start = 0;
        let wanted = count
            .saturating_add(CHUNK_BYTES)
            .saturating_sub(self.buffer.len());
        self.buffer.try_reserve_exact(wanted).map_err(|_| out_of_memory())
    }

    /// Returns the next `count` bytes without consuming them, or fewer at the end of the file.
    pub(crate) fn peek(&mut self, count: usize) -> io::Result<&[u8]> {
        let wanted = count.min(usize::try_from(self.left()).unwrap_or(usize::MAX));
        while self.buffer.len() - self.start < wanted {
            if self.start > 0 {
                self.buffer.drain(..self.start);
                self.start = 0;
            }
            let at = self.offset + self.buffer.len() as u64;
            let chunk = (wanted - self.buffer.len()).clamp(self.read_ahead, CHUNK_BYTES);
            let ahead = (self.file_bytes - at).min(chunk as u64);
            let ahead = usize::try_from(ahead).expect("at most a mebibyte");
            let filled = self.buffer.len();
            // A failed allocation must not look like the end of the file.
            self.buffer.try_reserve(ahead).map_err(|_| out_of_memory())?;
            // In a test build, `resize` would link an unoptimized copy from another crate.
            self.buffer.extend(std::iter::repeat_n(0, ahead));
            let read = match self.file.read_at(at, &mut self.buffer[filled..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                    self.buffer.truncate(filled);
                    continue;
                }
                other => other,
            };
            self.buffer.truncate(filled + *read.as_ref().unwrap_or(&0));
            if read? == 0 {
                // Another process truncated the file.
                self.file_bytes = at;
                return Ok(&self.buffer[self.start..]);
            }
        }
        Ok(&self.buffer[self.start..self.start + wanted])
    }

    /// Consumes `count` peeked bytes.
    pub(crate) fn advance(&mut self, count: usize) {
        assert!(
            self.start + count <= self.buffer.len(),
            "only peeked bytes can be consumed"
        );
        self.start += count;
        self.offset += count as u64;
    }

    /// The last `count` consumed bytes. They are available until the next peek.
    pub(crate) fn consumed(&self, count: usize) -> &[u8] {
        &self.buffer[self.start - count..self.start]
    }
}

/// The error for a failed buffer allocation.
pub(crate) fn out_of_memory() -> io::Error {
    io::Error::new(
        io::ErrorKind::OutOfMemory,
        "there is not enough memory to hold it",
    )
}
