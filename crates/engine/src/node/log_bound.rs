//! An upper bound of a transaction's record size, computed before any of its commands runs.
//!
//! A record contains the command's arguments and a few computed bytes per key. APPEND is the exception: it logs the whole
//! resulting value. A new command that copies stored data into its record needs a rule like APPEND's.
//!
//! A bound that is too small ends the process, because the log asserts its reservation. `tests/node/log_bound.rs` checks
//! every write command in the table.

use std::collections::BTreeMap;

use idem_protocol::command::{self, CommandId, Flags};
use idem_protocol::idem;
use idem_protocol::wal::RECORD_HEADER_BYTES;

use crate::decide::call::Call;
use crate::decide::decide;
use crate::decision::Scratch;
use crate::session::SessionChange;
use crate::transaction::Transaction;
use crate::view::View;

/// The length prefix of a string, or the count of a list.
const LENGTH_BYTES: u64 = 4;

/// Covers the sub-record header (6), the deadline (8) and a computed value with its length. The largest computed value is
/// a LIMIT record (29).
const KEY_OVERHEAD_BYTES: u64 = 64;

/// A stored string exceeds the command's longest argument by at most the other parts of an IDEM record.
const VALUE_OVERHEAD_BYTES: u64 = (idem::HEADER_BYTES + 2 * idem::TOKEN_BYTES_MAX) as u64;

#[derive(Debug, Default)]
pub(super) struct LogBound {
    /// At least the size of the Transaction record. Zero if the transaction writes nothing.
    pub(super) bytes: u64,
    /// A command that is subject to `maxmemory` may write.
    pub(super) needs_memory: bool,
}

/// Bounds the record that `transaction` writes if it runs on the state of `view`.
pub(super) fn log_bound(transaction: &Transaction, view: &mut View<'_>) -> LogBound {
    let mut bound = LogBound::default();
    let mut db = view.session().db;
    // The maximum length so far of each APPEND target. One entry covers the key in all databases.
    let mut lengths: BTreeMap<&[u8], u64> = transaction
        .requests(view.now())
        .filter(|request| request.route.spec.id == CommandId::Append)
        .map(|request| (request.arg(1), 0))
        .collect();
    for request in transaction.requests(view.now()) {
        let is_select = request.route.spec.id == CommandId::Select;
        if !is_select && !request.route.flags().contains(Flags::WRITE) {
            continue;
        }
        let scratch = Scratch::default();
        let call = Call::new(request, db, &scratch);
        // Until the first write, a dry run is exact. A transaction that writes nothing therefore needs no space, and it
        // still runs when the disk or the memory is full.
        if (is_select || bound.bytes == 0) && !dry_run(call, view, &mut db) {
            continue;
        }
        bound.bytes += argument_bytes(call) + rewritten_bytes(call, view, &mut lengths);
        bound.needs_memory |= request.needs_memory();
    }
    if bound.bytes > 0 {
        bound.bytes += RECORD_HEADER_BYTES as u64 + LENGTH_BYTES;
    }
    bound
}

/// Returns whether the command would write. Updates `db` for a successful SELECT.
fn dry_run(call: Call<'_>, view: &mut View<'_>, db: &mut u8) -> bool {
    // The copy has a lifetime short enough for a reply that borrows from `call`.
    let mut inner = view.clone();
    let effects = decide(call, &mut inner, &|_| false)
        .map(|decision| decision.effects)
        .unwrap_or_default();
    view.add_dependency(inner.dependency());
    if let Some(SessionChange::Select(selected)) = effects.session {
        *db = selected;
    }
    effects.record.is_some()
}

fn argument_bytes(call: Call<'_>) -> u64 {
    let arguments: u64 = call.args.iter().map(|arg| LENGTH_BYTES + arg.len() as u64).sum();
    let sub_records = command::keys(call.route.spec, call.args).count().max(1);
    arguments + sub_records as u64 * KEY_OVERHEAD_BYTES
}

/// Bounds the stored bytes that the command copies into its record, and updates `lengths` for later commands.
fn rewritten_bytes(call: Call<'_>, view: &mut View<'_>, lengths: &mut BTreeMap<&[u8], u64>) -> u64 {
    if call.route.spec.id == CommandId::Append {
        let stored = view.string_len(call.db, call.arg(1)).unwrap_or(0);
        let length = lengths
            .get_mut(call.arg(1))
            .expect("all APPEND targets were collected");
        let before = (*length).max(stored as u64);
        *length = before + call.arg(2).len() as u64;
        return before;
    }
    let longest = call.args.iter().map(<[u8]>::len).max().unwrap_or(0) as u64;
    for key in command::keys(call.route.spec, call.args) {
        if let Some(length) = lengths.get_mut(key) {
            *length = (*length).max(longest + VALUE_OVERHEAD_BYTES);
        }
    }
    0
}
