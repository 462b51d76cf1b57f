//! An upper bound of a transaction's record size, computed before any of its commands runs.
//!
//! A record contains the command's arguments and a few computed bytes per key. Each key can need a tombstone. Only HSET, a deadline
//! edit, and a BEGIN or an EXTEND that rewrites a pending record copy stored data into their records.
//!
//! A bound that is too small ends the process, because the log asserts its reservation. `tests/node/log_bound.rs` checks
//! every write command in the table.

use std::collections::BTreeMap;

use idem_protocol::UnixMs;
use idem_protocol::command::{self, CommandId, Flags, SubcommandId};
use idem_protocol::idem::{Label, TOKEN_BYTES_MAX};
use idem_protocol::wal::{HASH_BYTES_MAX, RECORD_HEADER_BYTES};

use crate::decide::call::Call;
use crate::decide::{decide, edits_deadline};
use crate::decision::Scratch;
use crate::keyspace::is_completed;
use crate::session::SessionChange;
use crate::transaction::Transaction;
use crate::view::View;

/// The length prefix of a string, or the count of a list.
const LENGTH_BYTES: u64 = 4;

/// Covers the sub-record header (6), the deadline (8) and a computed value with its length. The largest computed value is
/// a LIMIT record (29).
const KEY_OVERHEAD_BYTES: u64 = 64;
/// A Tombstone sub-record without its key.
const TOMBSTONE_BYTES: u64 = 19;
/// The owner and the label of a pending record.
const PENDING_BYTES_MAX: u64 = (TOKEN_BYTES_MAX + Label::ENCODED_BYTES_MAX) as u64;

#[derive(Debug, Default)]
pub(super) struct LogBound {
    /// At least the size of the Transaction record. Zero if the transaction writes nothing.
    pub(super) bytes: u64,
    /// A command that is subject to `maxmemory` may write.
    pub(super) needs_memory: bool,
}

/// Bounds the record that `transaction` writes if it runs on the state of `view`. `clock` is that of EXEC.
pub(super) fn log_bound(transaction: &Transaction, clock: UnixMs, view: &mut View<'_>) -> LogBound {
    let mut bound = LogBound::default();
    let mut db = view.session().db;
    // A bound of the completed record that an earlier command can have put under each key.
    let mut put_bytes = BTreeMap::<_, u64>::new();
    for request in transaction.requests(clock) {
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
        let bytes = argument_bytes(call);
        let key = request.arg(1);
        bound.bytes += bytes;
        if request.route.spec.id == CommandId::Hset {
            bound.bytes += HASH_BYTES_MAX as u64;
        } else if matches!(
            request.subcommand(),
            Some(SubcommandId::IdemBegin | SubcommandId::IdemExtend)
        ) {
            bound.bytes += PENDING_BYTES_MAX;
        } else if edits_deadline(request.route.spec.id) {
            let stored = view
                .clone()
                .peek(db, key)
                .and_then(|found| found.value.string().ok())
                .filter(|value| is_completed(value));
            bound.bytes += put_bytes
                .get(&(db, key))
                .copied()
                .max(stored.map(|value| value.len() as u64))
                .unwrap_or(0);
        } else if request.route.spec.id == CommandId::Idem || request.args.iter().any(is_completed) {
            let most = put_bytes.entry((db, key)).or_default();
            *most = bytes.max(*most);
        }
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
    let decision = decide(call, &mut inner, &|_| false);
    // The loads of a transaction precede its bound.
    let effects = decision.map(|decision| decision.effects).unwrap_or_default();
    view.add_dependency(inner.dependency());
    if let Some(SessionChange::Select(selected)) = effects.session {
        *db = selected;
    }
    effects.record.is_some()
}

fn argument_bytes(call: Call<'_>) -> u64 {
    let arguments: u64 = call.args.iter().map(|arg| LENGTH_BYTES + arg.len() as u64).sum();
    let sub_records = command::keys(call.route.spec, call.args).count().max(1);
    let tombstones = command::keys(call.route.spec, call.args).map(|key| TOMBSTONE_BYTES + key.len() as u64);
    arguments + tombstones.sum::<u64>() + sub_records as u64 * KEY_OVERHEAD_BYTES
}
