//! Counts what the clients of each prefix have done on this node.

use idem_protocol::wal::Record;

use super::list::KeyPrefixes;
use crate::counters::{IDEM_METRICS, IdemMetric};

/// The totals of one prefix since startup or the last `CONFIG RESETSTAT`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    idem: [u64; IDEM_METRICS],
    /// The size of the log records that commands have written. Each part of a transaction counts like a record of its own.
    pub written_bytes: u64,
}

impl Activity {
    /// The number of replies of this kind.
    pub fn idem(&self, metric: IdemMetric) -> u64 {
        self.idem[metric as usize]
    }
}

/// One [`Activity`] for each prefix.
#[derive(Debug, Default)]
pub(crate) struct Activities(Vec<Activity>);

impl Activities {
    pub(crate) fn new(prefixes: &KeyPrefixes) -> Activities {
        Activities(vec![Activity::default(); prefixes.list().len()])
    }

    pub(crate) fn get(&self, prefix: usize) -> Activity {
        self.0[prefix]
    }

    /// Counts the reply and the record of an IDEM command.
    #[inline]
    pub(crate) fn count_idem(&mut self, prefix: usize, metric: IdemMetric, record: Option<&Record<'_>>) {
        let activity = &mut self.0[prefix];
        activity.idem[metric as usize] += 1;
        activity.written_bytes += record.map_or(0, Record::encoded_len);
    }

    /// Counts the record of any other command, which can have keys of several prefixes.
    pub(crate) fn count_write(&mut self, prefixes: &KeyPrefixes, record: &Record<'_>) {
        if let Record::Transaction { records } = record {
            records
                .iter()
                .for_each(|(_, part)| self.count_write(prefixes, &part));
        } else if let Some(prefix) = record.key().and_then(|key| prefixes.index_of(key)) {
            self.0[prefix].written_bytes += record.encoded_len();
        }
    }
}
