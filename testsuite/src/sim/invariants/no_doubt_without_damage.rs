//! Before the first injected damage, no command gets `IOERR`, no node reports a damaged file, and no start or copy lacks one.
//!
//! The other checks accept an error as a safe answer. A repair would also hide a file that the store has removed too early.

use std::collections::BTreeSet;

use idem_engine::Node;
use idem_protocol::results::FileId;
use idem_store::Inputs;

use crate::sim::env::Env;

pub(in crate::sim) fn check(env: &mut Env<'_>) -> Result<(), String> {
    env.doubt.take().filter(|_| !env.has_damage).map_or(Ok(()), Err)
}

/// A full replica removes files by its primary's time, and a restart forgets that time. Until the replica has a primary again,
/// it cannot tell these files from lost ones, and must report them.
pub(in crate::sim) fn is_expected(
    report: &str,
    removed_early: &BTreeSet<FileId>,
    node: &Node,
    inputs: &Inputs,
) -> bool {
    let lacks_time = node.is_replica() && !inputs.has_primary;
    lacks_time
        && removed_early
            .iter()
            .any(|id| report.starts_with(&format!("results/{id} ")))
}
