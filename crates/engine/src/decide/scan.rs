//! `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
//!
//! A scan returns every item that exists throughout the scan at least once. Filters apply after visiting, so a step may
//! be empty without being the last.
//!
//! COUNT is a hint. Each step is bounded, because it blocks all other clients. The number of entries does not bound the work
//! of MATCH, which can compare each byte of a key with the whole pattern. [`Filter`] therefore counts the comparisons, and
//! fails the step at a limit.

use idem_protocol::command::CommandId;
use idem_protocol::command::args::{Glob, is, parse_i64, parse_u64};
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::encode::Reply;

use super::call::{Call, Decided};
use super::keys::type_name;
use super::limits;
use crate::decision::Decision;
use crate::view::View;

/// Entries visited per step without COUNT.
const COUNT_DEFAULT: usize = 10;
/// A larger COUNT is clamped to this.
const COUNT_MAX: usize = 10_000;

/// The bytes that MATCH may compare in one step. The worst pattern needs a quarter of this for a key of 4 KiB.
const COMPARISONS_MAX: usize = 16 << 20;

pub(super) struct Filter<'c> {
    pattern: Option<Glob>,
    comparisons_left: usize,
    type_name: Option<&'c [u8]>,
    pub(super) count: usize,
    pub(super) only_abandoned: bool,
    /// The name of the wanted operations. It is empty for those without a name.
    pub(super) name: Option<&'c [u8]>,
}

impl Filter<'_> {
    /// Fails if the step's comparisons exceed their limit.
    pub(super) fn try_match(&mut self, name: &[u8]) -> Result<bool, Text> {
        let Some(pattern) = &self.pattern else {
            return Ok(true);
        };
        pattern.matches_within(name, &mut self.comparisons_left).ok_or_else(|| {
            format!(
                "ERR MATCH would compare more than {COMPARISONS_MAX} bytes in one step; lower COUNT, or use a pattern whose \
                 only star is at its end"
            )
            .into()
        })
    }

    /// The bytes that MATCH has compared so far.
    pub(super) fn comparisons(&self) -> usize {
        COMPARISONS_MAX - self.comparisons_left
    }
}

pub(super) fn scan<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let cursor = parse_u64(call.arg(1)).ok_or_else(errors::invalid_cursor)?;
    let mut filter = filter(call)?;
    let mut visited = Vec::new();
    let next = view.scan(call.db, cursor, filter.count, None, &mut |key, entry| {
        let of_type = filter
            .type_name
            .is_none_or(|wanted| is(wanted, type_name(&entry.value)));
        if of_type {
            visited.push(key);
        }
    });
    let mut keys = Vec::new();
    for key in visited {
        if filter.try_match(key)? {
            keys.push(key);
        }
    }
    Ok(step(next, Reply::Bulks(keys.into())))
}

pub(super) fn step<'c, 'k>(next: u64, found: Reply<'k>) -> Decision<'c, 'k> {
    Decision::reply(Reply::Array(vec![
        Reply::Owned(next.to_string().into_bytes()),
        found,
    ]))
}

/// Parses the options of SCAN or IDEMSCAN, which follow the cursor.
pub(super) fn filter<'c>(call: Call<'c>) -> Result<Filter<'c>, Text> {
    let command = call.route.spec.id;
    let mut filter = Filter {
        pattern: None,
        comparisons_left: COMPARISONS_MAX,
        type_name: None,
        count: COUNT_DEFAULT,
        only_abandoned: false,
        name: None,
    };
    // A request can repeat MATCH many times. Only the last pattern is compiled.
    let mut pattern = None;
    let mut at = 2;
    while let Some(word) = call.args.get(at) {
        if command == CommandId::Idemscan && is(word, "ABANDONED") {
            filter.only_abandoned = true;
            at += 1;
            continue;
        }
        let Some(value) = call.args.get(at + 1) else {
            return Err(errors::syntax());
        };
        if is(word, "MATCH") {
            pattern = Some(limits::pattern(value)?);
        } else if command == CommandId::Scan && is(word, "TYPE") {
            filter.type_name = Some(value);
        } else if command == CommandId::Idemscan && is(word, "NAME") {
            filter.name = Some(value);
        } else if is(word, "COUNT") {
            let count = parse_i64(value).ok_or_else(errors::not_an_integer)?;
            if count < 1 {
                return Err(errors::syntax());
            }
            filter.count = usize::try_from(count).map_or(COUNT_MAX, |count| count.min(COUNT_MAX));
        } else {
            return Err(errors::syntax());
        }
        at += 2;
    }
    filter.pattern = pattern.map(|pattern| Glob::new(pattern, false));
    Ok(filter)
}
