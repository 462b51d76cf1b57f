//! Merges indexes in steps. Each step reads one range of hashes from all inputs.

use crate::fault::Fault;
use crate::index::{IndexWriter, Names};
use crate::part::Entry;
use crate::reader::{ActiveIndex, Reader};
use idem_wal::WriteError;
use idem_wal::storage::Storage;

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
        let (mut files, mut names) = (
            Vec::from_iter(inputs.iter().flat_map(ActiveIndex::files)),
            Names::default(),
        );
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

    /// The first half of a step.
    pub(crate) fn read(&mut self) -> Result<(), Fault> {
        let steps = u128::from(self.steps_per_part * self.draft.part_count);
        let start_of = |step: u64| (u128::from(step) << 64).div_ceil(steps);
        let [low, high] = [start_of(self.steps_done), start_of(self.steps_done + 1) - 1]
            .map(|hash| u64::try_from(hash).expect("a step remains"));
        for input in &self.inputs {
            let (index, names) = (&input.index, &self.draft.names);
            let base = |file| Some(names.bases[names.find(input.file(file)?.first)?]);
            let bases: Vec<_> = (0..index.names.files.len()).map(base).collect();
            for part in index.part_of(low)..=index.part_of(high) {
                index.parts[part].scan(&index.pages, &(low..=high), &mut |entry| {
                    let (file, offset) = index.names.locate(entry);
                    self.entries
                        .extend(bases[file].map(|base| entry.with_address(base + offset)));
                    true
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
