//! Merges indexes in steps. Each step reads one range of hashes from all inputs.

use crate::fault::Fault;
use crate::index::{IndexWriter, Names};
use crate::part::Entry;
use crate::reader::{ActiveIndex, Reader};
use idem_wal::WriteError;
use idem_wal::storage::Storage;
use std::ops::{ControlFlow, RangeInclusive};

pub(crate) struct Merge<S: Storage> {
    /// The inputs at the start. A file that is forgotten later keeps its entries, because the header names it.
    pub(crate) inputs: Vec<ActiveIndex<S>>,
    pub(crate) draft: IndexWriter<S>,
    /// The entries of the next part.
    entries: Vec<Entry>,
    /// Mostly dead inputs need several steps to fill a part.
    steps_per_part: u64,
    steps_done: u64,
}

impl<S: Storage> Merge<S> {
    pub(crate) fn start(
        view: &Reader<S>,
        number: u64,
        inputs: Vec<ActiveIndex<S>>,
    ) -> Result<Self, WriteError> {
        assert!(
            inputs.iter().all(|input| input.number() < number),
            "a start must prefer a merge to its inputs"
        );
        let mut files = Vec::from_iter(inputs.iter().flat_map(ActiveIndex::files));
        let mut names = Names::default();
        files.sort_by_key(|file| file.first);
        files.into_iter().for_each(|file| names.push(file));
        let draft = IndexWriter::create(&view.storage, number, &view.params, names)?;
        let keys: u64 = inputs.iter().map(|input| input.index.names.keys).sum();
        let steps_per_part = keys.div_ceil(draft.part_count * view.params.part_keys as u64);
        Ok(Merge {
            inputs,
            draft,
            entries: Vec::new(),
            steps_per_part,
            steps_done: 0,
        })
    }

    pub(crate) fn has_input(&self, number: u64) -> bool {
        self.inputs.iter().any(|input| input.number() == number)
    }

    /// The hashes of the next step.
    fn next_hashes(&self) -> RangeInclusive<u64> {
        let steps = u128::from(self.steps_per_part * self.draft.part_count);
        let start_of = |step: u64| (u128::from(step) << u64::BITS).div_ceil(steps);
        let to_hash = |bound| u64::try_from(bound).expect("a step remains");
        to_hash(start_of(self.steps_done))..=to_hash(start_of(self.steps_done + 1) - 1)
    }

    /// The first half of a step.
    pub(crate) fn read(&mut self) -> Result<(), Fault> {
        let hashes = self.next_hashes();
        for input in &self.inputs {
            let index = &input.index;
            let names = &self.draft.names;
            // Each file's address in the new index. A dead file has no address, so its entries are dropped.
            let base = |file| Some(names.bases[names.find(input.file(file)?.first)?]);
            let bases: Vec<_> = (0..index.names.files.len()).map(base).collect();
            for part in index.part_of(*hashes.start())..=index.part_of(*hashes.end()) {
                index.parts[part].scan(&index.pages, &hashes, &mut |entry| {
                    let (file, offset) = index.names.locate(entry);
                    if let Some(base) = bases[file] {
                        self.entries.push(entry.with_address(base + offset));
                    }
                    ControlFlow::Continue(())
                })?;
            }
        }
        Ok(())
    }

    /// The second half of a step. Returns true after the last part.
    pub(crate) fn write(&mut self) -> Result<bool, WriteError> {
        self.steps_done += 1;
        if self.steps_done.is_multiple_of(self.steps_per_part) {
            // The stable sort merges the runs of the inputs.
            self.entries.sort();
            self.draft.write_part(&std::mem::take(&mut self.entries))?;
        }
        Ok(self.steps_done == self.steps_per_part * self.draft.part_count)
    }
}
