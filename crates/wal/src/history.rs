//! The epoch history: the EpochStart records of a log, oldest first.

use idem_protocol::HistoryEntry;

/// The number of epochs in the history. At 41 bytes each, they fit one slot of the control file. They also fit a hello.
pub(crate) const HISTORY_MAX: usize = idem_protocol::repl::HISTORY_MAX;

/// Appends `entries` and drops the oldest epochs above the limit.
pub(crate) fn extend(history: &mut Vec<HistoryEntry>, entries: &[HistoryEntry]) {
    history.extend_from_slice(entries);
    history.drain(..history.len().saturating_sub(HISTORY_MAX));
}
