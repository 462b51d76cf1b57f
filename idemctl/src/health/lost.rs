//! Names the merge after an event that may have cost the primary records.
//!
//! The server keeps serving after such an event, and cannot tell whether a merge has brought everything back. So these are
//! notices, which last as long as the server remembers the event, and at most as long as a horizon is shown.

use idem_protocol::horizon::HorizonCause;

use super::problem::Severity::Notice;
use super::problem::{Kind, Problem, problem};
use crate::horizon::{HORIZON_AGE_MS_MAX, Horizon};
use crate::output::{counted, duration};
use crate::survey::Info;

pub(super) fn of_primary(address: &str, primary: &Info) -> Vec<Problem> {
    let horizon = Horizon::of(primary).filter(|horizon| horizon.age_ms < HORIZON_AGE_MS_MAX);
    let age = |time_ms| duration(primary.now_ms().saturating_sub(time_ms));
    let merged_ms = primary.number("idem_last_merge_ms");
    let notice = |mut cause: String, event_ms: u64, next: &str, flags: &str| {
        if merged_ms > event_ms {
            cause += &format!(" A merge has stored records {} ago.", age(merged_ms));
        }
        problem(Notice, Kind::Lost, cause, next)
            .with_command(format!("walctl merge DIR --to {address}{flags}"))
    };
    let undo = |cause, event_ms| {
        let next = "Unless that was intended or is undone, merge a node's own directory, with a TIME before the first such command. \
                    Without that flag, walctl prints the time. \
                    See undo-a-deletion.md.";
        notice(cause, event_ms, next, " --undelete-since TIME")
    };

    let mut problems = Vec::new();
    let destroyed_ms = primary.number("idem_last_destruction_ms");
    let flush = horizon
        .as_ref()
        .filter(|horizon| horizon.cause == HorizonCause::Flush.word());
    if primary.now_ms().saturating_sub(destroyed_ms) < HORIZON_AGE_MS_MAX && destroyed_ms > 0 {
        let cause = format!(
            "Commands such as DEL, EXPIRE or FLUSHALL have destroyed {}, last {} ago.",
            counted(primary.number("idem_destroyed_records"), "operation"),
            age(destroyed_ms)
        );
        problems.push(undo(cause, destroyed_ms));
    } else if let Some(flush) = flush {
        let cause = format!("A flush has destroyed operations {} ago.", duration(flush.age_ms));
        problems.push(undo(cause, flush.horizon_ms));
    }
    if let Some(horizon) = horizon
        && let Some((event, source)) = outage(&horizon.cause)
    {
        let cause = format!(
            "The {event} {} ago may have lost the last records before it.",
            duration(horizon.age_ms)
        );
        let unless =
            match horizon.cause == HorizonCause::Promotion.word() && primary.number("sync_replicas") > 0 {
                true => "Unless sync-replicas was always on, or that is done",
                false => "Unless that is done",
            };
        let next = format!("{unless}, pause the workers, and merge {source}. See restore.md.");
        problems.push(notice(cause, horizon.horizon_ms, &next, ""));
    }
    problems
}

/// The name of the event behind a horizon, and the source that may have its lost records.
fn outage(cause: &str) -> Option<(&'static str, &'static str)> {
    const OLD_PRIMARY: &str = "the old primary's directory, or the backup if that is gone";
    let known = HorizonCause::ALL
        .into_iter()
        .find(|known| known.word() == cause)?;
    match known {
        HorizonCause::Promotion => Some(("promotion", OLD_PRIMARY)),
        HorizonCause::ForcedFailover => Some(("forced failover", OLD_PRIMARY)),
        HorizonCause::Restore => Some((
            "restore or repair",
            "any other copy of the old log that has later records",
        )),
        _ => None,
    }
}
