//! The content of a reply comes from a synced record at or below the lsn that the reply waited for.
//!
//! The checks of the logs trust that lsn. They would miss a `pending` that leaves before the BEGIN which it reveals.

use super::revealed::Version;
use crate::sim::clients::{Action, Answer, HOLD_MS, Reply};
use crate::sim::node::log::SimLog;

pub(super) fn check(
    reply: &Reply,
    versions: &[Version],
    log: &SimLog,
    log_time_ms: u64,
) -> Result<(), String> {
    let source = versions.iter().rfind(|version| version.end <= reply.depends_on);
    let is_explained = source.map_or(reply.answer == Answer::Absent, |version| version.explains(reply));
    let synced = log.synced_bytes().len() as u64;
    let time_ms = source.and_then(|source| revealed_time_ms(reply, source));
    if !is_explained || time_ms > Some(log_time_ms) || reply.depends_on.get() > synced {
        return Err(format!(
            "{reply:?} left with the record {source:?}, the log time {log_time_ms} and the synced lsn {synced}"
        ));
    }
    Ok(())
}

/// The time that has passed according to `reply`. A restart must not go back before it.
fn revealed_time_ms(reply: &Reply, source: &Version) -> Option<u64> {
    let command = &reply.request.command;
    match reply.answer {
        Answer::Granted { token } => Some(token % (1 << 42)),
        Answer::Abandoned { .. } => source.hold_until_ms,
        // Near the deadline, the reason can also be that the new hold does not fit.
        Answer::Absent if command.action == Action::Renew && source.owner == command.owner => source
            .hold_until_ms
            .filter(|until_ms| until_ms + HOLD_MS <= source.deadline_ms),
        _ => None,
    }
}
