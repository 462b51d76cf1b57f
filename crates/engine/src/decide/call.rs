//! The input and result types of the command functions.

use std::collections::BTreeSet;

use idem_protocol::UnixMs;
use idem_protocol::command::args::parse_i64;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::command::{Route, SubcommandId};
use idem_protocol::idem::keep::AGE_MS_MAX;
use idem_protocol::resp::Args;

use crate::decision::{Decision, Scratch};
use crate::request::Request;

/// A decision, or an error reply without effects.
pub(crate) type Decided<'c, 'k> = Result<Decision<'c, 'k>, Text>;

/// A request bound to a database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call<'c> {
    pub(crate) route: Route,
    pub(crate) args: Args<'c>,
    pub(crate) db: u8,
    /// The server's clock. Commands must decide at the view's time, which stops while the log cannot be written.
    pub(crate) clock: UnixMs,
    pub(crate) scratch: &'c Scratch<'c>,
}

impl<'c> Call<'c> {
    pub(crate) fn new(request: Request<'c>, db: u8, scratch: &'c Scratch<'c>) -> Self {
        Call {
            route: request.route,
            args: request.args,
            db,
            clock: request.now,
            scratch,
        }
    }

    pub(crate) fn request(&self) -> Request<'c> {
        Request {
            route: self.route,
            args: self.args,
            now: self.clock,
        }
    }

    /// Argument `index`, which the command's arity must guarantee. The command name is argument 0.
    pub(crate) fn arg(&self, index: usize) -> &'c [u8] {
        self.args.get(index).unwrap_or_default()
    }

    /// Argument `index` as an integer of 1 to `max`. The error names the argument and its range.
    pub(crate) fn positive(&self, index: usize, name: &str, max: u64) -> Result<u64, Text> {
        parse_i64(self.arg(index))
            .and_then(|number| u64::try_from(number).ok())
            .filter(|number| (1..=max).contains(number))
            .ok_or_else(|| errors::out_of_range(name, max))
    }

    /// Argument `index` as an age in milliseconds. The error names the argument and its range.
    pub(crate) fn age_ms(&self, index: usize) -> Result<u64, Text> {
        parse_i64(self.arg(index))
            .and_then(|number| u64::try_from(number).ok())
            .filter(|age_ms| *age_ms <= AGE_MS_MAX)
            .ok_or_else(|| format!("{}: age_ms is 0 to {AGE_MS_MAX}", errors::not_an_integer()).into())
    }

    pub(crate) fn subcommand(&self) -> Option<SubcommandId> {
        self.route.subcommand.map(|sub| sub.id)
    }

    /// The command name for error messages.
    pub(crate) fn name(&self) -> &'static str {
        self.route.full_name()
    }
}

/// Removes duplicates and keeps the order. A single item does not allocate. The B-tree resists hash flooding.
pub(crate) fn distinct<'c>(items: impl Iterator<Item = &'c [u8]>) -> impl Iterator<Item = &'c [u8]> {
    let mut first = None;
    let mut seen = BTreeSet::new();
    items.filter(move |item| match first {
        None => {
            first = Some(*item);
            true
        }
        Some(first) => *item != first && seen.insert(*item),
    })
}
