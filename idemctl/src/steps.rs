//! Recognizes the steps of operations. A step is an ordinary record whose key is its operation's key, `#`, and a name.

use std::collections::HashMap;

use idem_client::internal::split_step_key;

use crate::operation::Operation;
use crate::output::word;

/// One line of a list.
pub(crate) struct Row<'a> {
    pub(crate) record: &'a Operation,
    /// The name of a step that follows its operation.
    pub(crate) step: Option<&'a str>,
}

/// Moves each step behind its operation, if the list has that operation. The order is otherwise unchanged.
pub(crate) fn beside_operations(list: &[Operation]) -> Vec<Row<'_>> {
    let keys = list.iter().map(|record| (record.db, &record.key[..]));
    let positions: HashMap<_, usize> = keys.zip(0..).collect();
    let mut rows = Vec::from_iter(list.iter().zip(0..).map(|(record, position)| {
        let parent = split_step_key(&record.key)
            .and_then(|(key, name)| Some((*positions.get(&(record.db, key))?, name)));
        let (position, step) = parent.map_or((position, None), |(position, name)| (position, Some(name)));
        (position, Row { record, step })
    }));
    rows.sort_by_key(|(position, row)| (*position, row.step.is_some()));
    rows.into_iter().map(|(_, row)| row).collect()
}

/// Whether a library can have written the record as a step, whose fingerprint is always a SHA-256.
pub(crate) fn may_be_step(operation: &Operation) -> bool {
    let fingerprint = &operation.record.fingerprint;
    // A client of a Spring controller can choose a key with `#`.
    !operation.is_http()
        && split_step_key(&operation.key).is_some()
        && fingerprint.len() == 64
        && fingerprint.iter().all(u8::is_ascii_hexdigit)
}

/// The operations that have a step in a list, by database and key. An operation's own record may be missing from that list.
pub(crate) struct Parents<'a>(HashMap<(u8, &'a [u8]), Option<&'a Operation>>);

impl<'a> Parents<'a> {
    pub(crate) fn of(list: &'a [Operation]) -> Parents<'a> {
        let steps = list.iter().filter(|record| may_be_step(record));
        let names = steps.filter_map(|step| Some((step.db, split_step_key(&step.key)?.0)));
        let mut parents = HashMap::from_iter(names.map(|name| (name, None)));
        for record in list {
            if let Some(parent) = parents.get_mut(&(record.db, &record.key[..])) {
                *parent = Some(record);
            }
        }
        Parents(parents)
    }

    /// The operation of a step, or any other record itself.
    pub(crate) fn operation_of(&self, record: &'a Operation) -> Option<&'a Operation> {
        match split_step_key(&record.key).filter(|_| may_be_step(record)) {
            Some((key, _)) => *self.0.get(&(record.db, key))?,
            None => Some(record),
        }
    }

    /// Libraries up to 0.3.0 allowed steps without `resumable`. Only a pending step reveals such an operation.
    pub(crate) fn has_steps(&self, operation: &Operation) -> bool {
        operation.is_resumable() || self.0.contains_key(&(operation.db, &operation.key[..]))
    }
}

/// The state for a list, such as `abandoned step`.
pub(crate) fn state_in_words(row: &Row<'_>) -> String {
    let kind = match row.record.is_resumable() {
        true => ", resumable",
        false if row.record.is_http() => " request",
        false if row.step.is_some() || may_be_step(row.record) => " step",
        false => "",
    };
    let doubt = if row.record.is_forgotten() {
        ", forgotten"
    } else {
        ""
    };
    word(row.record.state()) + kind + doubt
}
