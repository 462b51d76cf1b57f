//! Names the merge after an event that may have cost the primary records.
//!
//! The server keeps serving after such an event, and often cannot tell whether a merge has brought everything back. So these
//! are notices, which last as long as the server remembers the event, and at most as long as a horizon is shown.
//!
//! A deletion is different, because no operator has been watching. It is critical for as long as the alert
//! `IdemOperationsDestroyed` fires, so that a cron job reports it to those who run no Prometheus.

use idem_protocol::horizon::HorizonCause;
use idem_tool_client::survey::{Info, Survey};

use super::problem::Severity::{Critical, Notice};
use super::problem::{Kind, Problem, Severity, problem};
use crate::horizon::{HORIZON_AGE_MS_MAX, Horizon};
use crate::output::{counted, duration};
use crate::suggest::Commands;

/// The window of the alert in `packaging/monitoring/alerts.yml`.
const ALERT_MS: u64 = 600_000;

pub(super) fn find(survey: &Survey, commands: &Commands) -> Vec<Problem> {
    // A former primary still remembers its deletions.
    let latest = survey
        .answering()
        .filter_map(|(_, info)| Deletion::of(info))
        .reduce(Deletion::latest);
    let primary = survey.primary();
    let merge = commands.merge("SOURCE", None);
    let horizon = primary
        .and_then(|(_, info)| Horizon::of(info))
        .filter(|horizon| horizon.age_ms < HORIZON_AGE_MS_MAX);
    let logged = survey
        .answering()
        .filter_map(|(_, info)| Deletion::of_log(info))
        .reduce(Deletion::latest);
    // The process that has run a command knows more about it than the log does.
    let deletion = match (latest, logged) {
        (Some(known), Some(logged)) if known.time_ms >= logged.time_ms => Some(known),
        (known, logged) => logged.or(known).or_else(|| Deletion::of_flush(horizon.as_ref()?)),
    };

    // Each event is paired with its age.
    let undo = deletion.and_then(|deletion| Some((deletion.problem(&merge)?, deletion.age_ms)));
    let recover = horizon
        .zip(primary)
        .and_then(|(horizon, (_, info))| Some((of_outage(&horizon, info, &merge)?, horizon.age_ms)));
    let merge_age_ms = primary.and_then(|(_, info)| info.age_ms(info.idem_last_merge_ms?));
    let with_merge = |(mut problem, event_age_ms): (Problem, u64)| {
        if let Some(age_ms) = merge_age_ms.filter(|age_ms| *age_ms < event_age_ms) {
            problem.cause += &format!(" A merge has stored records {} ago.", duration(age_ms));
        }
        problem
    };
    undo.into_iter().chain(recover).map(with_merge).collect()
}

/// The last command that has destroyed operations.
struct Deletion {
    cause: String,
    time_ms: u64,
    age_ms: u64,
    /// The server has seen merges bring back every key.
    is_undone: bool,
}

impl Deletion {
    fn of(info: &Info) -> Option<Deletion> {
        let time_ms = info.idem_last_destruction_ms.filter(|ms| *ms > 0)?;
        let age_ms = info.age_ms(time_ms)?;
        let cause = format!(
            "Commands such as DEL, EXPIRE or FLUSHALL have destroyed {}, last {} ago.",
            counted(info.idem_destroyed_records?, "operation"),
            duration(age_ms)
        );
        (age_ms < HORIZON_AGE_MS_MAX).then_some(Deletion {
            cause,
            time_ms,
            age_ms,
            is_undone: info.wal_deletions_to_undo == Some(None),
        })
    }

    /// The alert also fires after the process that has run the command has ended.
    fn of_log(info: &Info) -> Option<Deletion> {
        let time_ms = info.idem_logged_deletion_ms.filter(|ms| *ms > 0)?;
        let age_ms = info.age_ms(time_ms).filter(|age_ms| *age_ms < ALERT_MS)?;
        Some(Deletion {
            cause: format!(
                "A DEL or a flush has destroyed operations {} ago.",
                duration(age_ms)
            ),
            time_ms,
            age_ms,
            is_undone: false,
        })
    }

    fn latest(self, other: Deletion) -> Deletion {
        Deletion {
            is_undone: self.is_undone && other.is_undone,
            ..std::cmp::min_by_key(self, other, |deletion| deletion.age_ms)
        }
    }

    /// The horizon of a flush outlasts the process that has run it.
    fn of_flush(horizon: &Horizon) -> Option<Deletion> {
        (horizon.cause == HorizonCause::Flush.word()).then(|| Deletion {
            cause: format!(
                "A flush has destroyed operations {} ago.",
                duration(horizon.age_ms)
            ),
            time_ms: horizon.horizon_ms,
            age_ms: horizon.age_ms,
            is_undone: false,
        })
    }

    fn severity(&self) -> Severity {
        if self.age_ms < ALERT_MS { Critical } else { Notice }
    }

    fn problem(&self, merge: &str) -> Option<Problem> {
        let lost = |next| problem(self.severity(), Kind::Lost, &self.cause, next);
        if self.is_undone {
            let next = "All their keys are back. Make sure that the client which has sent those commands stays stopped. \
                        This problem ends 10 minutes after the last one, as the alert does.";
            return (self.severity() == Critical).then(|| lost(next));
        }
        let next = "A retry of those operations runs them again. Unless that was intended or is undone, stop the client that has sent \
                    the commands, pause the workers, and merge the primary's own directory, with a TIME before the first one. \
                    Without that flag, walctl prints the time. See undo-a-deletion.md.";
        Some(lost(next).with_command(format!("{merge} --undelete-since TIME")))
    }
}

fn of_outage(horizon: &Horizon, primary: &Info, merge: &str) -> Option<Problem> {
    let (event, source) = outage(&horizon.cause)?;
    let cause = format!(
        "The {event} {} ago may have lost the last records before it.",
        duration(horizon.age_ms)
    );
    let condition = match horizon.cause == HorizonCause::Promotion.word() && !primary.is_asynchronous() {
        true => "If the old primary had served without this server, and you have not merged yet",
        false => "If you have not merged yet",
    };
    let next = format!(
        "{condition}, pause the workers, and merge {source}. Leave out --original if SOURCE is a copy or an image. \
         If that directory is lost, see \"If no better source exists\" in undo-a-deletion.md."
    );
    Some(problem(Notice, Kind::Lost, cause, &next).with_command(format!("{merge} --original")))
}

/// The name of the event behind a horizon, and the source that may have its lost records.
fn outage(cause: &str) -> Option<(&'static str, &'static str)> {
    const OLD_PRIMARY: &str = "the old primary's directory";
    let known = HorizonCause::ALL
        .into_iter()
        .find(|known| known.word() == cause)?;
    match known {
        HorizonCause::Promotion => Some(("promotion", OLD_PRIMARY)),
        HorizonCause::ForcedFailover => Some(("forced failover", OLD_PRIMARY)),
        HorizonCause::Restore => Some((
            "restore or repair",
            "the directory of the server that it has replaced",
        )),
        _ => None,
    }
}
