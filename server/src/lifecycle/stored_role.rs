//! The errors and the warning for options that contradict the role that the directory stores.
//!
//! The stored role normally wins over `replicaof`, because REPLICAOF and a promotion change it while the option stays. But a
//! primary's directory with the option has two possible histories. The server may be a promoted replica whose configuration
//! is old. Or it may be the replaced primary, which an operator wants to return as a replica. In the first case, following
//! would leave the pair without a primary; in the second, serving would run operations twice. The disk cannot tell, so the
//! server refuses. A start that waits for a replica is safe in both cases, and lets `idemctl status` compare the two logs.

use idem_cluster::role::RoleMachine;
use idem_protocol::Address;
use idem_protocol::control::Control;
use idem_wal::recovery::LogReport;
use idem_wal::recovery::advice::shell_quote;

use super::error::StartError;
use crate::config::Options;
use crate::core::shards::NEEDS_OPTION;
use crate::os::exit::Exit;

/// The error for the directory of a shard, without `shard`.
pub(super) fn refuse_shard_without_option(options: &Options) -> StartError {
    StartError::usage(format!("{}: {NEEDS_OPTION}", options.dir.display()))
}

/// The error for the directory of a replica, with `shard` outside a cluster.
pub(super) fn refuse_replica_as_shard(options: &Options) -> StartError {
    let advice = "start it without the option. Only the directory of a primary can become a shard";
    let dir = options.dir.display();
    StartError::usage(format!("shard: {dir} belongs to a replica; {advice}"))
}

/// The error for the directory of a primary, with `replicaof`.
pub(super) fn refuse_primary_with_replicaof(control: &Control, options: &Options) -> StartError {
    let other = options
        .replicaof
        .as_ref()
        .expect("the option causes this refusal");
    let dir = shell_quote(&options.dir);
    let has_copied = control.history.iter().any(|entry| entry.node != control.node);
    let past = match (has_copied, control.ancestors.is_empty()) {
        (false, _) => "was never promoted",
        (true, true) => "was promoted",
        // A restore gives the directory a new node id too.
        (true, false) => "was promoted, or comes from a restore or a repair",
    };
    let safely = match options.sync_replicas.unwrap_or(control.sync_replicas) {
        0 => " and with sync-replicas 1",
        _ => "",
    };
    StartError {
        exit: Exit::Refused,
        message: format!(
            "refused: {dir} belongs to a primary, but replicaof is set; nothing was changed. \
             This directory {past}. It cannot tell whether another server was promoted later, so keep it as it is.\n\
             Next: start the server without replicaof{safely}. It then serves only if a replica follows it. \
             Then run this command, which names any further step:\n  \
             idemctl status THIS_SERVER,{other}"
        ),
    }
}

/// The primary that a directory without a log copies.
pub(super) fn primary_to_copy(report: &LogReport, options: &Options) -> Result<Option<Address>, StartError> {
    let Some(stored) = &report.awaited_primary else {
        return Ok(options.replicaof.clone());
    };
    let dir = options.dir.display();
    let stored = stored.parse().map_err(|error| {
        StartError::usage(format!("cannot use the role that is stored in {dir}: {error}"))
    })?;
    if let Some(option) = options.replicaof.as_ref().filter(|option| **option != stored) {
        tracing::warn!("replicaof is {option}, but the directory stores the primary {stored}, which wins");
    }
    Ok(Some(stored))
}

/// Warns if a replica follows another primary than the option names.
pub(super) fn warn_of_other_primary(role: &RoleMachine, options: &Options) {
    if let Some(stored) = role.upstream()
        && let Some(option) = &options.replicaof
        && stored.address() != option
        && stored.nodes_with(option).is_empty()
    {
        tracing::warn!(
            "replicaof is {option}, but the directory stores the primary {}, which wins. The REPLICAOF command changes it",
            stored.address()
        );
    }
}
