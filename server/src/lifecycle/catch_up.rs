//! The last step of a start: applies the rest of the log, and writes its result files again.
//!
//! Nothing may be written before the verdict. The first pass therefore stops applying once a file needs a write.

use idem_store::disk::Replay;
use std::io;
use std::ops::Range;

use idem_engine::Node;
use idem_engine::keyspace::PREFETCH_KEYS;
use idem_protocol::Lsn;
use idem_protocol::wal::Record;
use idem_wal::reader::{LogReader, LogStep, frame_records};
use idem_wal::storage::DiskStorage;

use super::recover::Expiry;

/// Applies the records in `rest`, which the verdict has accepted. `limit_bytes` bounds the items in the table.
pub(super) fn run(
    storage: &DiskStorage,
    node: &mut Node,
    replay: &mut Replay<DiskStorage>,
    rest: Range<Lsn>,
    limit_bytes: u64,
) -> io::Result<()> {
    if rest.is_empty() {
        return Ok(());
    }
    let (mut log, mut expiry, mut at) = (
        LogReader::open(storage, rest.start)?,
        Expiry::default(),
        rest.start,
    );
    let changed = |at| io::Error::other(format!("the log at lsn {at} has changed since its verdict"));
    while at < rest.end {
        let LogStep::Frame { file, frame } = log.next_step()? else {
            return Err(changed(at));
        };
        let mut records = frame_records(file, frame)
            .map(|record| record.raw)
            .filter(|raw| rest.contains(&raw.lsn))
            .map(|raw| (raw.decode().ok(), raw))
            .peekable();
        while records.peek().is_some() {
            let batch = Vec::from_iter(records.by_ref().take(PREFETCH_KEYS));
            let keys = batch.iter().filter_map(|(record, raw)| match record {
                Some(Record::IdempotencyPut { key, .. }) => Some((raw.db, *key)),
                _ => None,
            });
            node.keyspace().prefetch(keys);
            for (record, raw) in batch {
                let record = record.filter(|_| raw.lsn == at).ok_or_else(|| changed(at))?;
                at = raw.end();
                node.recover(at, raw.time, raw.db, &record);
                expiry.after_record(node, raw.time);
            }
        }
        replay.flush(node, limit_bytes).map_err(io::Error::other)?;
    }
    Ok(())
}
