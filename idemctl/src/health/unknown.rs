//! Reports the fields that are missing from a node's INFO.
//!
//! Every other rule skips a field that is unknown, so without this one, such a node would look healthy.

use idem_tool_client::survey::Info;

use super::Severity::Warning;
use super::problem::{Kind, Problem, problem};

pub(super) fn of_node(info: &Info) -> Option<Problem> {
    let fields = Some(info.unknown_fields()).filter(|fields| !fields.is_empty())?;
    let cause = format!(
        "The node does not report {}, so idemctl may miss a problem.",
        fields.join(", ")
    );
    let next = "Use the idemctl of that node's version. If the versions are equal, check that the node can read its data directory.";
    Some(problem(Warning, Kind::Unknown, cause, next))
}

/// Removes the steps that choose between logs, if a field is unknown. A wrong choice would put aside the only copy of some records.
pub(super) fn withhold_steps(problems: &mut [Problem]) {
    if !problems.iter().any(|problem| problem.kind == Kind::Unknown) {
        return;
    }
    for problem in problems.iter_mut().filter(|problem| problem.chooses_a_log) {
        "Keep every directory, and change no role while a node is `unknown`.".clone_into(&mut problem.next);
        problem.commands.clear();
    }
}
