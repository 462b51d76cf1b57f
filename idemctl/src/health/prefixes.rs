//! The figures and the problems of the prefixes in `key-prefixes`. The threshold is that of `packaging/monitoring/alerts.yml`.

use std::collections::BTreeMap;

use idem_cli::info::Prefix;
use idem_tool_client::survey::Info;
use serde::Serialize;

use super::problem::{Kind, Problem, Severity, problem};
use crate::output::{counted, shell_word};
use crate::suggest::{Commands, Rights};

const USED_PERCENT_MAX: u64 = 85;
/// The server's name for the keys without a listed prefix.
const OTHER_KEYS: &str = "*";
/// The limit applies to two counts separately. Each has its noun, and the operations that the server then refuses.
const PENDING: [&str; 2] = ["pending operation", "its new operations"];
const FORGOTTEN: [&str; 2] = [
    "forgotten operation",
    "further operations whose record may be lost",
];

#[derive(Debug, Serialize)]
pub(crate) struct PrefixRow {
    pub(crate) prefix: String,
    /// Includes the forgotten operations.
    pub(crate) pending: u64,
    pub(crate) abandoned: u64,
    /// The keys of any kind in the primary's memory, and their size.
    pub(crate) memory_records: u64,
    pub(crate) memory_bytes: u64,
    /// The limit holds per shard, so this is the shard with the most pending operations.
    pub(crate) limit: Option<Limit>,
    /// Totals since the primary's start or its last CONFIG RESETSTAT.
    pub(crate) outcomes: BTreeMap<&'static str, u64>,
    pub(crate) written_bytes: u64,
}

/// Pending operations, without the forgotten ones.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Limit {
    pub(crate) used: u64,
    pub(crate) max: u64,
}

pub(super) fn rows(primary: &Info) -> Vec<PrefixRow> {
    primary
        .prefixes()
        .map(|prefix| PrefixRow {
            prefix: prefix.name,
            pending: prefix.pending_records,
            abandoned: prefix.abandoned_records,
            memory_records: prefix.memory_records,
            memory_bytes: prefix.memory_bytes,
            limit: (prefix.pending_limit > 0).then_some(Limit {
                used: prefix.pending_operations,
                max: prefix.pending_limit,
            }),
            outcomes: prefix.outcomes,
            written_bytes: prefix.written_bytes,
        })
        .collect()
}

/// Adds the rows of another shard to `sums`.
pub(super) fn add_shard(sums: &mut Vec<PrefixRow>, shard: Vec<PrefixRow>) {
    for row in shard {
        let Some(sum) = sums.iter_mut().find(|sum| sum.prefix == row.prefix) else {
            sums.push(row);
            continue;
        };
        sum.pending += row.pending;
        sum.abandoned += row.abandoned;
        sum.memory_records += row.memory_records;
        sum.memory_bytes += row.memory_bytes;
        sum.written_bytes += row.written_bytes;
        let limits = sum.limit.into_iter().chain(row.limit);
        sum.limit = limits.max_by_key(|limit| limit.used);
        for (outcome, count) in row.outcomes {
            *sum.outcomes.entry(outcome).or_default() += count;
        }
    }
}

/// One problem for each count of a prefix that is at its limit, or near it.
pub(super) fn of_limits(primary: &Info, commands: &Commands) -> Vec<Problem> {
    let of_prefix = |prefix: Prefix| {
        let counts = [
            (prefix.pending_operations, PENDING),
            (prefix.forgotten_operations, FORGOTTEN),
        ];
        counts.map(|(used, kind)| of_limit(&prefix, used, kind, commands))
    };
    primary.prefixes().flat_map(of_prefix).flatten().collect()
}

fn of_limit(
    prefix: &Prefix,
    used: u64,
    [counted_as, refused]: [&str; 2],
    commands: &Commands,
) -> Option<Problem> {
    let max = Some(prefix.pending_limit).filter(|max| *max > 0)?;
    let severity = if used >= max {
        Severity::Critical
    } else if used.saturating_mul(100) > max.saturating_mul(USED_PERCENT_MAX) {
        Severity::Notice
    } else {
        return None;
    };
    let cause = format!(
        "The prefix '{}' has {}. At its limit of {max}, {refused} get OOM.",
        prefix.name,
        counted(used, counted_as)
    );
    let next = "Ask its team to resolve them, or raise the limit in key-prefixes with CONFIG SET.";
    let mut command = format!("idemctl pending {}", commands.arguments(Rights::Resolve));
    if prefix.name != OTHER_KEYS {
        command += &format!(" --prefix={}", shell_word(&prefix.name));
    }
    Some(problem(severity, Kind::PrefixLimit, cause, next).with_command(command))
}
