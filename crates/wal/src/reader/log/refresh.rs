//! Polls the end of a log, for tools that follow it.
//!
//! A restart can truncate the log, and an operator can replace its files. Each poll therefore reopens the segment by
//! name and checks that it still contains the last frame read.

use std::io;

use idem_protocol::wal::{parse_segment_name, segment_name};

use super::LogReader;
use crate::reader::HeaderPage;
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
        let names = self.storage.list(Dir::Wal)?;
        let firsts = || names.iter().filter_map(|name| parse_segment_name(name));
        if !firsts().any(|first| first == current.first) {
            // Retention removes the oldest segments first and never the newest. Any other removal changes the log.
            let is_oldest = firsts().all(|first| first > current.first);
            if !is_oldest || firsts().next().is_none() {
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
