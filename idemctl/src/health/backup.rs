//! Reports a backup that has stopped.
//!
//! A backup confirms its state to the primary, which reports the oldest of its backups until it stops. After a failover, the former
//! primary's figure only grows, so the lowest one counts. A node that has seen fewer backups than another may be missing the stopped one.

use idem_tool_client::survey::{Info, Survey};

use super::Severity::{Notice, Warning};
use super::problem::{Kind, Problem, problem};
use crate::output::duration;

/// The alert `IdemBackupStale` in `packaging/monitoring/alerts.yml` fires at this age.
const NOTICE_AGE_MS: u64 = 300_000;
/// A reboot of the backup's machine is shorter, and should fail no check.
const WARNING_AGE_MS: u64 = 600_000;

pub(super) fn find(survey: &Survey) -> Option<Problem> {
    let count = |info: &Info| info.backups.unwrap_or(1);
    let most = survey.answering().map(|(_, info)| count(info)).max()?;
    let ages = survey
        .answering()
        .filter(|(_, info)| count(info) == most)
        .filter_map(|(node, info)| Some((node.address.clone(), info.backup_age_ms??)));
    let (nodes, ages_ms): (Vec<_>, Vec<_>) = ages.unzip();
    let age_ms = ages_ms.into_iter().min()?;
    let severity = match age_ms {
        WARNING_AGE_MS.. => Warning,
        NOTICE_AGE_MS.. => Notice,
        _ => return None,
    };
    let cause = format!("A backup has not been current for {}.", duration(age_ms));
    let next = format!(
        "Read the log of walctl fetch, and start it again. It stops by itself if the server runs on a wrong or an old volume. \
         If you have retired the backup on purpose, send CONFIG RESETSTAT to {}.",
        nodes.join(" and ")
    );
    Some(problem(severity, Kind::Backup, cause, &next))
}
