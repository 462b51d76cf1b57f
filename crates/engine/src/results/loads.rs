//! The reads that one command, or one step of a move, waits for.

use std::collections::BTreeMap;

use idem_protocol::results::{Answer, Budget, Read, Stored, Value};

/// The bookkeeping of one read or item, for the memory accounting.
const OVERHEAD_BYTES: usize = 96;

/// The wanted reads and their answers. Those of a session last until its next reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Loads(Option<Box<Planned>>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Planned {
    /// Sorted.
    wanted: Vec<Read>,
    answers: BTreeMap<Read, Answer>,
    budget: Budget,
    bytes: usize,
}

impl Loads {
    /// At most `count` wanted reads and their common budget, or `None` if no read is left.
    pub fn take_wanted(&mut self, count: usize) -> Option<(Vec<Read>, Budget)> {
        let planned = self.0.as_mut().filter(|planned| !planned.wanted.is_empty())?;
        let rest = planned.wanted.len().saturating_sub(count);
        Some((planned.wanted.split_off(rest), planned.budget))
    }

    /// Stores answers, and the budget that they have left. The reader must have the node's filters, or newer ones.
    pub fn deliver(&mut self, answers: impl IntoIterator<Item = (Read, Answer)>, budget: Budget) {
        let Some(planned) = &mut self.0 else { return };
        planned.budget = budget;
        for (read, answer) in answers {
            planned.bytes += answer.payload_bytes() + (answer.items.len() + 1) * OVERHEAD_BYTES;
            planned.answers.insert(read, answer);
        }
    }

    /// Takes the answer of a [`Read::Key`] that began before the command and had no budget, if the command wants that read.
    /// The answer can have any age, because a lookup asks again if a newer file may have the key.
    pub fn offer(&mut self, read: Read, mut answer: Answer) {
        let Some(planned) = &mut self.0 else { return };
        let Ok(index) = planned.wanted.binary_search(&read) else {
            return;
        };
        planned.wanted.remove(index);
        let mut budget = planned.budget;
        for item in &mut answer.items {
            let bytes = value_bytes(item);
            match budget.value_bytes.checked_sub(bytes) {
                Some(rest) => budget.value_bytes = rest,
                None => item.value = Value::Skipped(u32::try_from(bytes).expect("a value fits one record")),
            }
        }
        self.deliver([(read, answer)], budget);
    }

    /// Performs all wanted reads, for a caller that may block.
    pub fn read_all(&mut self, mut read: impl FnMut(&Read, &mut Budget) -> Answer) {
        while let Some((reads, mut budget)) = self.take_wanted(1) {
            let answer = read(&reads[0], &mut budget);
            self.deliver(reads.into_iter().zip([answer]), budget);
        }
    }

    /// Asks for `reads`. The first call sets the budget of all of them.
    pub(crate) fn want(&mut self, mut reads: Vec<Read>, budget: Budget) {
        let planned = self.0.get_or_insert_with(|| {
            Box::new(Planned {
                budget,
                ..Planned::default()
            })
        });
        reads.sort_unstable();
        reads.dedup();
        for outdated in reads.iter().filter_map(|read| planned.answers.remove(read)) {
            planned.budget.value_bytes += outdated.items.iter().map(value_bytes).sum::<usize>();
        }
        planned.wanted = reads;
    }

    pub(crate) fn get(&self, read: &Read) -> Option<&Answer> {
        self.0.as_ref()?.answers.get(read)
    }

    /// The keys that were looked up without their values.
    pub(crate) fn skipped_keys(&self) -> impl Iterator<Item = &[u8]> {
        let answers = self.0.iter().flat_map(|planned| &planned.answers);
        let items = answers
            .filter(|(read, _)| matches!(read, Read::Key { .. }))
            .flat_map(|(_, answer)| &answer.items);
        items
            .filter(|item| matches!(item.value, Value::Skipped(_)))
            .map(|item| &*item.key)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |planned| planned.bytes)
    }

    #[inline]
    pub(crate) fn clear(&mut self) {
        self.0 = None;
    }
}

fn value_bytes(item: &Stored) -> usize {
    match &item.value {
        Value::Bytes(bytes) => bytes.len(),
        Value::Skipped(_) | Value::Lost => 0,
    }
}
