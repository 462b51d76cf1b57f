//! The names of the operations that `resolve --prefix` has selected.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::exit::{Error, Result};
use crate::operation::Operation;
use crate::output::{counted, key_word};

/// Clients choose the names, so each operation can have its own.
const NAMES_SHOWN: usize = 10;

/// The gateway and an adapter outside a router end a name with the request's method.
fn covers_many_routes(name: &[u8]) -> bool {
    [" POST", " PUT", " PATCH", " DELETE"]
        .iter()
        .any(|method| name.ends_with(method.as_bytes()))
}

/// Each name with its number of operations, the largest first. The empty name stands for the operations without one.
pub(super) struct Names<'a>(Vec<(&'a [u8], u64)>);

impl<'a> Names<'a> {
    pub(super) fn of(operations: &'a [Operation]) -> Names<'a> {
        let mut counts = BTreeMap::<&[u8], u64>::new();
        for operation in operations {
            *counts.entry(&operation.label.name).or_default() += 1;
        }
        let mut names = Vec::from_iter(counts);
        names.sort_by_key(|(_, count)| Reverse(*count));
        Names(names)
    }

    /// Fails unless all operations have the same name. Those without a name or a route's pattern can be of any kind,
    /// so the operator must choose them.
    pub(super) fn require_one(&self) -> Result<()> {
        match self.0[..] {
            [(name, _)] if covers_many_routes(name) => Err(Error::new(format!(
                "the name {} has no route pattern, so its requests can belong to any route. A program that knows only \
                 some of them would free the others. Nothing was changed. If it knows them all, add this flag:\n  {}",
                key_word(name),
                self.flags().join("\n  ")
            ))),
            [] | [([_, ..], _)] => Ok(()),
            _ => Err(Error::new(format!(
                "--ask handles one name at a time, because a program can only answer for the kind of operation that it knows. \
                 Nothing was changed. Add one of these flags:\n  {}",
                self.flags().join("\n  ")
            ))),
        }
    }

    /// The lines for the preview. Operations without a name get none, unless others have a name.
    pub(super) fn preview(&self) -> Vec<String> {
        match self.0[..] {
            [([], _)] => Vec::new(),
            [(name, _)] => vec![format!("name: {}", key_word(name))],
            _ => vec![format!(
                "they have several names; these flags select one:\n    {}",
                self.flags().join("\n    ")
            )],
        }
    }

    /// One line for each of the largest names, with the flag that selects it.
    fn flags(&self) -> Vec<String> {
        let (shown, rest) = self.0.split_at(self.0.len().min(NAMES_SHOWN));
        let mut lines = Vec::from_iter(shown.iter().map(|(name, count)| {
            let flag = match name {
                [] => "--unnamed".to_owned(),
                name => format!("--name {}", key_word(name)),
            };
            format!("{flag}  ({})", counted(*count, "operation"))
        }));
        if !rest.is_empty() {
            lines.push(format!(
                "and {} with {}; `idemctl pending` lists them",
                counted(rest.iter().map(|(_, count)| count).sum(), "operation"),
                counted(rest.len() as u64, "other name")
            ));
        }
        lines
    }
}
