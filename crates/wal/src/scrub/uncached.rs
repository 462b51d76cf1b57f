//! Reads a file in whole, aligned pages, as direct I/O requires.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use crate::storage::StorageFile;

const PAGE_BYTES: usize = 4096;
const READ_BYTES_MAX: usize = 1 << 20;

/// Runs before each read of at most 1 MiB. It can sleep to slow the pass down, or return false to end it.
pub type Pace = Arc<dyn Fn() -> bool + Send + Sync>;

/// A read-only view of a file from [`Storage::open_uncached`](crate::storage::Storage::open_uncached).
pub(super) struct Uncached<F> {
    file: F,
    buffer: Mutex<Vec<u8>>,
    pace: Pace,
}

impl<F> Uncached<F> {
    pub(super) fn new(file: F, pace: Pace) -> Self {
        Uncached {
            file,
            buffer: Mutex::default(),
            pace,
        }
    }
}

impl<F: StorageFile> StorageFile for Uncached<F> {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        if !(self.pace)() {
            return Err(io::Error::other("the pass was ended"));
        }
        let skipped = usize::try_from(offset % PAGE_BYTES as u64).expect("less than a page");
        let bytes = (skipped + buf.len())
            .next_multiple_of(PAGE_BYTES)
            .min(READ_BYTES_MAX);
        let mut buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        buffer.resize(bytes + PAGE_BYTES, 0);
        let start = buffer.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
        let pages = &mut buffer[start..start + bytes];
        let count = self.file.read_at(offset - skipped as u64, pages)?;
        if count <= skipped && offset < self.file.len()? {
            // A short read must not look like the end of the file. Callers repeat an interrupted read.
            return Err(io::ErrorKind::Interrupted.into());
        }
        let count = count.saturating_sub(skipped).min(buf.len());
        buf[..count].copy_from_slice(&pages[skipped..skipped + count]);
        Ok(count)
    }

    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
