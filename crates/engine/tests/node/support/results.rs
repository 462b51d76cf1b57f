//! Result files in memory.

use std::collections::BTreeMap;

use idem_engine::digest::{Digest, digest_with};
use idem_engine::results::Load;
use idem_protocol::results::{FileId, Item, Reference, Spill};

use super::world::World;

#[derive(Default)]
pub(crate) struct ResultFiles {
    pub(crate) files: BTreeMap<FileId, Vec<u8>>,
    pub(crate) reads: usize,
}

impl ResultFiles {
    pub(crate) fn write(&mut self, spill: &Spill) {
        for append in &spill.appends {
            let file = self.files.entry(append.file).or_default();
            assert_eq!(file.len(), append.offset as usize, "a file is only appended to");
            file.extend_from_slice(&append.bytes);
        }
    }

    pub(crate) fn read(&self, db: u8, key: &[u8], reference: Reference) -> Option<Vec<u8>> {
        let bytes = self
            .files
            .get(&reference.file)?
            .get(reference.offset as usize..)?;
        Some(Item::decode(bytes, db, key, reference).ok()?.value.to_vec())
    }
}

impl World {
    /// Sets `result-memory-bytes`, and a file length of 1 MiB.
    pub(crate) fn limit_results(&mut self, bytes: u64) {
        let (spiller, keyspace) = self.node.spilling();
        spiller.configure(keyspace, bytes, 1 << 20);
    }

    /// Performs all due spills.
    pub(crate) fn spill(&mut self) {
        while let Some(spill) = self.node.next_spill() {
            self.results.write(&spill);
            self.node.finish_spill(&spill, true);
        }
    }

    /// Reads the records that the last command has asked for.
    pub(crate) fn load(&mut self) {
        let wanted = self.session.loads.take_wanted();
        assert!(!wanted.is_empty(), "the command would wait for ever");
        for Load { db, key, reference } in wanted {
            self.results.reads += 1;
            self.session
                .loads
                .deliver(reference, self.results.read(db, &key, reference));
        }
    }

    /// Runs an inline command like a server: loads what it needs, and spills afterwards.
    pub(crate) fn serve(&mut self, line: &str) -> super::world::Executed {
        let mut executed = self.line(line);
        if executed.outcome == Err(idem_engine::Retry::LoadFirst) {
            assert!(executed.reply.is_none() && executed.written.is_empty());
            self.load();
            executed = self.line(line);
        }
        self.spill();
        executed
    }

    pub(crate) fn digest(&self) -> Digest {
        digest_with(
            self.node.keyspace(),
            self.node.log_time(),
            |db, key, reference| self.results.read(db, key, reference),
        )
    }
}
