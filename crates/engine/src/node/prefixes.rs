//! The configuration and the figures of the [key prefixes](crate::prefixes).

use idem_protocol::command::errors::Text;

use super::Node;
use crate::abandoned::Abandoned;
use crate::decide::call::Call;
use crate::decision::Effects;
use crate::prefixes::{Activities, Activity, KeyPrefix, KeyPrefixes, MemoryCounts, PendingCounts};

const NO_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The figures of one prefix, over all databases.
#[derive(Clone, Copy, Debug)]
pub struct PrefixFigures<'n> {
    /// Its name and limit.
    pub prefix: &'n KeyPrefix,
    /// Its pending records.
    pub pending: PendingCounts,
    /// Its part of the memory.
    pub memory: MemoryCounts,
    /// Its part of [`Node::abandoned`].
    pub abandoned: Abandoned,
    /// Its replies and writes.
    pub activity: Activity,
}

impl Node {
    /// Sets `key-prefixes`.
    ///
    /// # Panics
    /// If the names change while the node has keys.
    pub fn set_prefixes(&mut self, prefixes: KeyPrefixes) {
        if !prefixes.has_same_names(self.keyspace.prefixes()) {
            self.prefix_activities = Activities::new(&prefixes);
        }
        self.keyspace.set_prefixes(prefixes);
    }

    /// The figures of each prefix, sorted by name.
    pub fn prefix_figures(&self) -> impl Iterator<Item = PrefixFigures<'_>> {
        let prefixes = self.keyspace.prefixes().list().iter().enumerate();
        prefixes.map(|(index, prefix)| PrefixFigures {
            prefix,
            pending: self.keyspace.pending_of_prefix(index),
            memory: self.keyspace.memory_of_prefix(index),
            abandoned: self.census.abandoned_of_prefix(index),
            activity: self.prefix_activities.get(index),
        })
    }

    /// The error at `maxmemory`. The team that gets it has rarely caused it, so it names the prefix with the most memory.
    /// That text has no quotes, because clients cut an error at its first one.
    #[cold]
    pub(super) fn no_memory(&self) -> Text {
        match self.prefix_figures().max_by_key(|figures| figures.memory.bytes) {
            Some(PrefixFigures { prefix, memory, .. }) if memory.records > 0 => format!(
                "OOM command not allowed when used memory > maxmemory. The key prefix {} uses the most: {} of {} bytes.",
                prefix.name, memory.bytes, self.keyspace.memory_bytes()
            )
            .into(),
            _ => NO_MEMORY.into(),
        }
    }

    #[inline]
    pub(super) fn count_by_prefix(&mut self, call: Call<'_>, effects: &Effects<'_>) {
        let prefixes = self.keyspace.prefixes();
        let record = effects.record.as_ref().map(|(_, record)| record);
        if let Some(metric) = effects.metric {
            if let Some(prefix) = prefixes.index_of(call.arg(1)) {
                self.prefix_activities.count_idem(prefix, metric, record);
            }
        } else if let Some(record) = record {
            self.prefix_activities.count_write(prefixes, record);
        }
    }
}
