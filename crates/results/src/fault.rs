//! Failed reads.

use idem_protocol::results::FileId;
use idem_wal::results::is_lost;
use idem_wal::storage::StorageFile;
use idem_wal::storage::durable::read_exact_or_end;
use idem_wal::{FatalError, WriteError};
use std::io;

/// Why a read has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// A result file is damaged, short or missing. An old reader can also report a file that has died since.
    #[error("results/{0}: {1}")]
    File(FileId, String),
    /// The index with this number is damaged.
    #[error("index/{0:020}.idx: {1}")]
    Index(u64, String),
    /// An error that can pass, such as a lack of descriptors.
    #[error("{0}")]
    Transient(String),
}

impl Fault {
    /// Whether the file may be intact.
    pub fn is_transient(&self) -> bool {
        matches!(self, Fault::Transient(_))
    }

    /// Makes the fault transient unless its `cause` proves damage.
    pub(crate) fn caused_by(self, cause: &io::Error) -> Fault {
        if is_lost(cause) {
            self
        } else {
            Fault::Transient(self.to_string())
        }
    }
}

impl From<Fault> for WriteError {
    fn from(fault: Fault) -> WriteError {
        if fault.is_transient() {
            return WriteError::Retry(io::Error::other(fault));
        }
        FatalError::new(
            "cannot index a result file; check the disk and restart",
            io::Error::other(fault),
        )
        .into()
    }
}

/// Converts a number that counts something in memory.
pub(crate) fn narrow(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Reads `length` bytes, or fewer at the end of the file.
pub(crate) fn read_up_to(file: &impl StorageFile, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(narrow(length))?;
    bytes.resize(narrow(length), 0);
    let count = read_exact_or_end(file, offset, &mut bytes)?;
    bytes.truncate(count);
    Ok(bytes)
}
