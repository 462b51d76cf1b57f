//! The page's words for the state of a record. The list and the dialog use those of the summary.

use crate::description::Description;
use crate::operation::State;

/// The key in an address can be anything, so this text must not promise what a retry does.
const NO_RECORD: &str = "no record has exactly this key in this database. If it is the whole key of an operation, that operation \
                         was never begun, was aborted or deleted, or has expired";

/// The state of a key that has a record. A missing operation has one only if an abort has left it behind.
pub(super) fn state_word(state: State) -> &'static str {
    match state {
        State::Completed => "completed",
        State::Pending => "running",
        State::Abandoned => "abandoned",
        State::Missing => "aborted",
    }
}

/// The rows of `idemctl inspect`, with the page's words in the row `state`.
pub(super) fn rows(description: &Description) -> Vec<(&'static str, String)> {
    let (remark, meaning) = description.explain_state();
    let word = state_word(description.state());
    description.rows_with_state(match description.operation {
        _ if description.is_unknown() => NO_RECORD.to_owned(),
        Some(_) => format!("{word}{remark}: {meaning}"),
        None => format!("{word}: {meaning}"),
    })
}
