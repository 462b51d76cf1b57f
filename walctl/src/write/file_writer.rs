//! Lets code that writes to a stream write to a file of a data directory.

use std::io::{self, Write};

use idem_wal::storage::StorageFile;

/// Appends to a new file. It neither buffers nor syncs.
pub(crate) struct FileWriter<'a, F> {
    file: &'a F,
    offset: u64,
}

impl<'a, F> FileWriter<'a, F> {
    pub(crate) fn new(file: &'a F) -> Self {
        FileWriter { file, offset: 0 }
    }
}

impl<F: StorageFile> Write for FileWriter<'_, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write_at(self.offset, bytes)?;
        self.offset += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
