//! Polls the end of a log, for tools that follow it.
//!
//! A restart can truncate the log, and an operator can replace its files. Each poll therefore reopens the segment by
//! name and checks that it still contains the last frame read.

use std::io;

use idem_protocol::wal::segment_name;

use super::LogReader;
use crate::reader::HeaderPage;
use crate::storage::durable::list_lsns;
use crate::storage::{Dir, Storage};

/// Whether the data already read is still part of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refresh {
    /// The reader can continue.
    Unchanged,
    /// The log was truncated or replaced. The caller needs a new reader.
    Changed,
}

impl<S: Storage> LogReader<S> {
    /// Discards buffered data and revalidates the current segment. Call it after an end step.
    pub fn refresh(&mut self) -> io::Result<Refresh> {
        // The prefetched file may have been renamed or replaced.
        self.next = None;
        let Some(current) = self.current.as_mut() else {
            self.list()?;
            return Ok(Refresh::Unchanged);
        };
        let firsts = list_lsns(&self.storage, Dir::Wal)?;
        if !firsts.contains(&current.first) {
            // Retention removes the oldest segments first and never the newest. Any other removal changes the log.
            if firsts.first().is_none_or(|oldest| *oldest < current.first) {
                return Ok(Refresh::Changed);
            }
            current.reader.discard_buffer()?;
            return Ok(Refresh::Unchanged);
        }
        let file = match self.storage.open(Dir::Wal, &segment_name(current.first)) {
            Ok(file) => file,
            // The file was removed after the listing. The next poll classifies the removal.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Refresh::Unchanged),
            Err(error) => return Err(error),
        };
        let is_same = HeaderPage::read(&file)?.header() == Ok(*current.reader.header())
            && current.reader.has_last_frame_in(&file)?;
        if !is_same {
            return Ok(Refresh::Changed);
        }
        current.reader.continue_in(file)?;
        Ok(Refresh::Unchanged)
    }
}

#[cfg(test)]
mod tests;
