//! Selects the operations of the list, by the search and the two filters.

use super::pasted::{Reading, readings};
use crate::operation::Operation;

/// Each field has the readings of one text. A field without readings selects all operations.
pub(super) struct Filter {
    search: Vec<Reading>,
    prefix: Vec<Vec<u8>>,
    worker: Vec<Vec<u8>>,
}

impl Filter {
    /// An empty text selects all operations.
    pub(super) fn new(search: &str, prefix: &str, worker: &str) -> Filter {
        // Nothing remains of a lone quote, and every key would contain that.
        let read = |text| {
            readings(text)
                .into_iter()
                .filter(|reading| !reading.bytes.is_empty())
        };
        Filter {
            search: read(search).collect(),
            prefix: read(prefix).map(|reading| reading.bytes).collect(),
            worker: read(worker).map(|reading| reading.bytes).collect(),
        }
    }

    pub(super) fn has_search(&self) -> bool {
        !self.search.is_empty()
    }

    pub(super) fn has_worker(&self) -> bool {
        !self.worker.is_empty()
    }

    /// The bytes with which all selected keys begin. The server can skip the other keys.
    pub(super) fn common_prefix(&self) -> &[u8] {
        let prefixes = self.prefix.iter().map(Vec::as_slice);
        let common = prefixes.reduce(|a, b| &a[..a.iter().zip(b).take_while(|(a, b)| a == b).count()]);
        common.unwrap_or_default()
    }

    /// The reading of the prefix with which `key` begins.
    pub(super) fn prefix_in(&self, key: &[u8]) -> Option<&[u8]> {
        let mut prefixes = self.prefix.iter().map(Vec::as_slice);
        prefixes.find(|prefix| key.starts_with(prefix))
    }

    pub(super) fn selects(&self, operation: &Operation) -> bool {
        (self.prefix.is_empty() || self.prefix_in(&operation.key).is_some())
            && (self.worker.is_empty() || self.worker.iter().any(|text| names_worker(text, operation)))
            && (self.search.is_empty() || self.search.iter().any(|text| is_part(text, operation)))
    }
}

/// `text` must not be empty.
fn is_part(Reading { bytes: text, db }: &Reading, operation: &Operation) -> bool {
    let wholes = [&operation.key, &operation.label.name, &operation.label.note];
    let mut parts = wholes.into_iter().flat_map(|whole| whole.windows(text.len()));
    db.is_none_or(|db| db == operation.db) && parts.any(|part| part.eq_ignore_ascii_case(text))
}

/// A library's owner ends with `@HOST:PID`, and stands for that process. Any other owner stands for itself.
fn names_worker(text: &[u8], operation: &Operation) -> bool {
    let Some(worker) = operation.worker() else {
        return *text == operation.record.owner[..];
    };
    let end = text.rsplit(|byte| *byte == b'@').next().unwrap_or(text);
    let process = format!("{}:{}", worker.host, worker.pid);
    [worker.host, &process, &worker.to_string()]
        .iter()
        .any(|name| name.as_bytes().eq_ignore_ascii_case(end))
}
