//! The last step of a [load](super::load): applies the rest of the log, and writes its result files again.

use std::ops::Range;
use std::sync::mpsc::{channel, sync_channel};
use std::{io, thread};

use idem_engine::Node;
use idem_engine::keyspace::PREFETCH_KEYS;
use idem_protocol::Lsn;
use idem_protocol::wal::Record;
use idem_store::disk::{self, Replay, Writes};
use idem_wal::reader::{LogReader, LogStep, frame_records};
use idem_wal::storage::DiskStorage;

use super::recover::Expiry;
use crate::config::Options;

/// The writer gets the results of at most this much log at a time. Up to three such batches are in memory.
const BATCH_BYTES_MAX: u64 = 4 << 20;
/// A server with a low `result-memory-bytes` gets smaller batches.
const BATCHES_PER_LIMIT: u64 = 16;

/// Applies the records in `rest`, which the verdict has accepted.
pub(super) fn run(
    storage: &DiskStorage,
    node: &mut Node,
    replay: &mut Replay<DiskStorage>,
    rest: Range<Lsn>,
    options: &Options,
) -> io::Result<()> {
    if rest.is_empty() {
        return Ok(());
    }
    let limit_bytes = options.result_limit_bytes();
    let batch_bytes = match limit_bytes {
        0 => BATCH_BYTES_MAX,
        limit => BATCH_BYTES_MAX.min(limit / BATCHES_PER_LIMIT),
    };
    // The syncs of the result files took a quarter of a start, so another thread waits for them.
    thread::scope(|scope| {
        let (to_writer, batches) = sync_channel(1);
        let (to_loader, indexes) = channel();
        let write_all = move || {
            for writes in batches {
                // A send fails only after the replay has ended.
                let _ = to_loader.send(replay.write(writes).map_err(io::Error::other)?);
            }
            io::Result::Ok(())
        };
        let writer = thread::Builder::new()
            .name("idem-results".to_owned())
            .spawn_scoped(scope, write_all)?;
        let applied = apply(storage, node, rest, batch_bytes, move |node| {
            to_writer.send(Writes::take(node)).map_err(io::Error::other)?;
            if let Some(index) = indexes.try_iter().last() {
                disk::release(node, index, limit_bytes);
            }
            options.check_loaded(node.used_bytes()).map_err(io::Error::other)
        });
        // The writer's failure also fails the next send, and is its cause.
        writer.join().expect("a panic ends the process").and(applied)
    })
}

/// Applies the records, and calls `after_batch` after each full batch.
fn apply(
    storage: &DiskStorage,
    node: &mut Node,
    rest: Range<Lsn>,
    batch_bytes: u64,
    mut after_batch: impl FnMut(&mut Node) -> io::Result<()>,
) -> io::Result<()> {
    let mut batch_end = rest.start.plus(batch_bytes);
    let mut log = LogReader::open(storage, rest.start)?;
    let mut expiry = Expiry::default();
    let mut at = rest.start;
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
            let chunk = Vec::from_iter(records.by_ref().take(PREFETCH_KEYS));
            let keys = chunk.iter().filter_map(|(record, raw)| match record {
                Some(Record::IdempotencyPut { key, .. }) => Some((raw.db, *key)),
                _ => None,
            });
            node.keyspace().prefetch(keys);
            for (record, raw) in chunk {
                let record = record.filter(|_| raw.lsn == at).ok_or_else(|| changed(at))?;
                at = raw.end();
                node.recover(at, raw.time, raw.db, &record);
                expiry.after_record(node, raw.time);
            }
        }
        if at >= batch_end {
            after_batch(node)?;
            batch_end = at.plus(batch_bytes);
        }
    }
    Ok(())
}
