//! `IDEMSCAN cursor [MATCH pattern] [NAME name] [COUNT count] [ABANDONED]`.
//!
//! The cursor has the guarantees of SCAN's. A step reads whole partitions until it has examined `count` entries, and stops
//! earlier once it has found `count` records, or has reached [`KEY_BYTES_MAX`] or [`COMPARISONS_ENOUGH`]. Pending records
//! never leave the table, so no step reads a result file.
//!
//! Each run of a server orders its keys differently. A cursor therefore names its run, and one from another run begins the
//! scan again. A client can thus ignore restarts and failovers, and still misses no record.

use idem_protocol::command::args::parse_u64;
use idem_protocol::command::errors;
use idem_protocol::resp::encode::Reply;

use super::call::{Call, Decided};
use super::idem::inspection;
use super::scan::{Filter, filter, step};
use crate::keyspace::{PendingRef, cursor_of, position_of};
use crate::view::View;

/// A step ends once it has found keys of this many bytes.
const KEY_BYTES_MAX: usize = 1 << 20;

/// A step ends once MATCH has compared this many bytes. Only a key above BEGIN's limit can then make the step fail.
const COMPARISONS_ENOUGH: usize = 1 << 20;

/// A cursor has the position in its lower 32 bits, and the run above them. It stays below 2^53, which JavaScript needs.
const RUN_MASK: u64 = (1 << 53) - (1 << 32);

pub(super) fn decide<'c: 'k, 'k>(
    call: Call<'c>,
    view: &mut View<'k>,
    may_read: &dyn Fn(&[u8]) -> bool,
) -> Decided<'c, 'k> {
    let cursor = parse_u64(call.arg(1)).ok_or_else(errors::invalid_cursor)?;
    let mut filter = filter(call)?;
    let run = view.order_id() & RUN_MASK;
    let mut next = position_of(cursor ^ run).or(Some(0));
    let mut examined = 0;
    let mut found = Vec::new();
    let mut key_bytes = 0;
    let mut last_position = None;
    while let Some(position) = next.filter(|_| examined < filter.count) {
        let part = view.pending_part(call.db, position);
        next = part.next;
        examined += part.examined;
        for pending in part.records {
            // The permission comes first. The cursor and the time of a match would otherwise reveal hidden keys.
            if !may_read(pending.key) {
                continue;
            }
            let has_enough = found.len() >= filter.count
                || key_bytes >= KEY_BYTES_MAX
                || filter.comparisons() >= COMPARISONS_ENOUGH;
            // A cursor cannot point between two records with one position.
            if has_enough && last_position != Some(pending.position) {
                return Ok(step(run | cursor_of(pending.position), Reply::Array(found)));
            }
            last_position = Some(pending.position);
            if !(filter.try_match(pending.key)? && is_wanted(pending, &filter, view)) {
                continue;
            }
            let mut fields = vec![(Reply::text("key"), Reply::Bulk(pending.key))];
            fields.extend(inspection(pending.record, pending.deadline, view.now()));
            found.push(Reply::Map(fields));
            key_bytes += pending.key.len();
        }
    }
    let cursor = next.map_or(0, |position| run | cursor_of(position));
    Ok(step(cursor, Reply::Array(found)))
}

fn is_wanted(pending: PendingRef<'_>, filter: &Filter<'_>, view: &mut View<'_>) -> bool {
    if filter.name.is_some_and(|name| name != pending.record.label.name) || view.is_expired(pending.deadline)
    {
        return false;
    }
    if !filter.only_abandoned {
        return true;
    }
    let ended_ms = pending
        .record
        .state
        .hold_until_ms()
        .filter(|until_ms| *until_ms <= view.now().get());
    if let Some(ended_ms) = ended_ms {
        view.depend_on_hold_end(ended_ms);
    }
    ended_ms.is_some()
}
