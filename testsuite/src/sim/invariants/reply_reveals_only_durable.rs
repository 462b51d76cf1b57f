//! A reply waits until the last record of its key is synced, and a record with the time that it reveals.
//!
//! The checks of the logs trust the lsn that a reply has waited for. They would miss a `pending` that leaves before the
//! BEGIN which it reveals. The model would notice that only if a fault then took the BEGIN back.

use idem_protocol::wal::{Record, scan};

use super::revealed::Revealed;
use crate::sim::clients::Reply;
use crate::sim::node::log::SimLog;

/// A fencing token has the time in this many low bits.
const TOKEN_TIME_BITS: u32 = 42;

pub(super) fn check(reply: &Reply, log: &SimLog, revealed: &Revealed) -> Result<(), String> {
    let key = reply.request.command.key.as_bytes();
    let awaited = log.prefix(reply.depends_on).len();
    let mut later = scan::records(&log.prefix(reply.appended)[awaited..]);
    let is_early = awaited > log.synced_bytes().len()
        || later.any(|(_, raw)| changes(&raw.decode().expect("the engine has applied the record"), key))
        || revealed_time_ms(reply) > Some(revealed.time_ms);
    if is_early {
        return Err(format!(
            "{reply:?} left too early, at the log time {}",
            revealed.time_ms
        ));
    }
    Ok(())
}

fn changes(record: &Record<'_>, key: &[u8]) -> bool {
    match record {
        Record::Transaction { records } => records.iter().any(|(_, part)| changes(&part, key)),
        _ => record.key() == Some(key),
    }
}

/// The time that has passed according to `reply`. A restart must not go back before it.
fn revealed_time_ms(reply: &Reply) -> Option<u64> {
    let word = |index: usize| str::from_utf8(reply.value.as_items()?.get(index)?.as_bytes()?).ok();
    let number = |index: usize| word(index)?.parse::<u64>().ok();
    match word(0)? {
        "acquired" => Some(number(1)? % (1 << TOKEN_TIME_BITS)),
        "abandoned" => number(2),
        _ => None,
    }
}
