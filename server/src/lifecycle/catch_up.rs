//! The last step of a start: adopts the result files, applies the rest of the snapshot and of the log, and spills.
//!
//! Nothing may be written before the verdict. The first pass therefore stops applying at `result-memory-bytes`.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use idem_engine::Node;
use idem_engine::keyspace::PREFETCH_KEYS;
use idem_protocol::Lsn;
use idem_protocol::results::{FileId, ListedFile};
use idem_protocol::wal::{Record, snapshot_name};
use idem_wal::WriteError;
use idem_wal::reader::{LogReader, LogStep, frame_records, snapshot};
use idem_wal::results::{self, ResultWriter};
use idem_wal::storage::DiskStorage;

use super::recover::Expiry;
use crate::results::{has_less_space, reserve_bytes};

/// Tells the node which result files exist. `listed` comes from the snapshot that it has loaded.
///
/// Returns the missing and short files, with their problem.
pub(super) fn adopt_files(
    storage: &DiskStorage,
    node: &mut Node,
    listed: &[ListedFile],
) -> Vec<(FileId, String)> {
    let ids = results::list(storage).inspect_err(|error| tracing::error!("cannot list results/: {error}"));
    let mut found: BTreeMap<_, _> = ids
        .into_iter()
        .flatten()
        .map(|id| (id, results::file_bytes(storage, id).unwrap_or(0)))
        .collect();
    for file in listed {
        // An operator can correct a permission, so such a file keeps its length. Copies would otherwise omit it.
        if let Err(error) = results::file_bytes(storage, file.id).map(|bytes| found.insert(file.id, bytes))
            && !results::is_lost(&error)
        {
            tracing::error!(
                "cannot open results/{}: {error}; its keys get IOERR meanwhile",
                file.id
            );
            found.insert(file.id, file.bytes);
        }
    }
    let (spiller, keyspace) = node.spilling();
    spiller.adopt(keyspace, listed, &found);
    let problem = |file: &ListedFile| match found.get(&file.id) {
        None => Some("is missing".to_owned()),
        Some(bytes) => (*bytes < file.bytes).then(|| format!("has {bytes} of {} bytes", file.bytes)),
    };
    Vec::from_iter(listed.iter().filter_map(|file| Some((file.id, problem(file)?))))
}

/// Applies records and spills on the loading thread.
pub(super) struct CatchUp<'a> {
    pub(super) storage: &'a DiskStorage,
    pub(super) node: &'a mut Node,
    pub(super) writer: &'a mut ResultWriter<DiskStorage>,
    pub(super) segment_bytes: u64,
}

impl CatchUp<'_> {
    /// Reads the snapshot at `start` again, and applies its items from the number `first` on.
    pub(super) fn load_items(&mut self, start: Lsn, first: u64) -> io::Result<()> {
        let (storage, mut number, mut spilled) = (self.storage, 0, Ok(()));
        let read = snapshot::read(storage, &snapshot_name(start), None, &mut |raw, item| {
            if number >= first && spilled.is_ok() {
                self.node.recover_item(raw.lsn, raw.time, raw.db, item);
                spilled = self.spill_if_behind();
            }
            number += 1;
        });
        spilled.and(read.map(drop).map_err(io::Error::other))
    }

    /// Applies the records in `rest`, which the verdict has accepted. Ends below the limit, if the disk has space.
    pub(super) fn run(mut self, rest: Range<Lsn>) -> io::Result<()> {
        self.spill()?;
        if rest.is_empty() {
            return Ok(());
        }
        let (mut log, mut expiry, mut at) = (
            LogReader::open(self.storage, rest.start)?,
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
                self.node.keyspace().prefetch(keys);
                for (record, raw) in batch {
                    let record = record.filter(|_| raw.lsn == at).ok_or_else(|| changed(at))?;
                    at = raw.end();
                    self.node.recover(at, raw.time, raw.db, &record);
                    expiry.after_record(self.node, raw.time);
                }
            }
            self.spill_if_behind()?;
        }
        self.spill()
    }

    fn spill_if_behind(&mut self) -> io::Result<()> {
        if self.node.spiller().is_behind(self.node.keyspace()) {
            self.spill()?;
        }
        Ok(())
    }

    /// Spills down to the limit. Without space, the results stay in memory, and the running server tries again.
    fn spill(&mut self) -> io::Result<()> {
        while let Some(spill) = self.node.next_spill() {
            let failure = match self.writer.perform(&spill) {
                Err(WriteError::Fatal(error)) => return Err(io::Error::other(error)),
                result => result.err().map(|error| error.to_string()),
            };
            self.node.finish_spill(&spill, failure.is_none());
            let shortage = has_less_space(self.storage, reserve_bytes(self.node, self.segment_bytes))
                .then(|| "disk space is short".to_owned());
            let (spiller, keyspace) = self.node.spilling();
            if let Some(reason) = failure.or(shortage).filter(|_| !spiller.is_paused()) {
                tracing::error!("results stay in memory, above result-memory-bytes: {reason}");
                spiller.set_paused(keyspace, true);
            }
        }
        Ok(())
    }
}
