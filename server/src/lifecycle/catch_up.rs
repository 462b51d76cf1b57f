//! The last step of a start: adopts the result files, replays the rest of the log, and spills.
//!
//! Nothing may be written before the verdict. The first pass over the log therefore stops applying at `result-memory-bytes`.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use idem_engine::Node;
use idem_protocol::Lsn;
use idem_protocol::results::ListedFile;
use idem_wal::WriteError;
use idem_wal::reader::{LogReader, LogStep, frame_records};
use idem_wal::results::{self, ResultWriter};
use idem_wal::storage::DiskStorage;

use super::recover::Expiry;
use crate::results::{has_less_space, reserve_bytes};

/// Tells the node which result files exist. `listed` comes from the snapshot that it has loaded.
pub(super) fn adopt_files(storage: &DiskStorage, node: &mut Node, listed: &[ListedFile]) {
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
    for file in listed {
        let problem = match found.get(&file.id) {
            None if node.keyspace().refers_to(file.id) => "is missing".to_owned(),
            Some(bytes) if *bytes < file.bytes => format!("has {bytes} of {} bytes", file.bytes),
            _ => continue,
        };
        tracing::error!(
            "results/{} {problem}; the affected keys get IOERR. `walctl verify` lists them",
            file.id
        );
    }
    let (spiller, keyspace) = node.spilling();
    spiller.adopt(keyspace, listed, &found);
}

/// Applies records and spills on the loading thread.
pub(super) struct CatchUp<'a> {
    pub(super) storage: &'a DiskStorage,
    pub(super) node: &'a mut Node,
    pub(super) writer: &'a mut ResultWriter<DiskStorage>,
    pub(super) segment_bytes: u64,
}

impl CatchUp<'_> {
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
            for raw in frame_records(file, frame)
                .map(|record| record.raw)
                .filter(|raw| rest.contains(&raw.lsn))
            {
                let record = raw
                    .decode()
                    .ok()
                    .filter(|_| raw.lsn == at)
                    .ok_or_else(|| changed(at))?;
                at = raw.end();
                self.node.recover(at, raw.time, raw.db, &record);
                expiry.after_record(self.node, raw.time);
            }
            if self.node.spiller().is_behind(self.node.keyspace()) {
                self.spill()?;
            }
        }
        self.spill()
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
