//! The callback interface through which recovery delivers snapshot items and records.

use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{RawRecord, Record};

/// The location of a record.
#[derive(Clone, Copy, Debug)]
pub struct RecordLocation<'a> {
    /// File name of the segment.
    pub file: &'a str,
    /// Byte offset in the file.
    pub offset: u64,
}

/// Receives data while [`verify_log`](super::verify_log) reads it. The data is provisional until the verdict accepts it.
pub trait Sink {
    /// Discards all data so far. Reading restarts with another snapshot or without one.
    fn reset(&mut self);
    /// Receives an item of the base snapshot.
    fn snapshot_item(&mut self, raw: &RawRecord<'_>, item: &SnapshotItem<'_>);
    /// Receives a record at or above the start lsn of the base snapshot.
    fn record(&mut self, at: RecordLocation<'_>, raw: &RawRecord<'_>, record: &Record<'_>);
}

/// Discards all data, for callers that need only the verdict.
#[derive(Clone, Copy, Debug, Default)]
pub struct NullSink;

impl Sink for NullSink {
    fn reset(&mut self) {}
    fn snapshot_item(&mut self, _: &RawRecord<'_>, _: &SnapshotItem<'_>) {}
    fn record(&mut self, _: RecordLocation<'_>, _: &RawRecord<'_>, _: &Record<'_>) {}
}
