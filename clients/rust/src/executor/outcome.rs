//! The outcomes of a call.

use std::time::SystemTime;

/// The result of [`execute_once`](super::IdempotentExecutor::execute_once).
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "Pending, Abandoned and Conflict mean that nothing was run"]
pub enum Outcome<T> {
    /// The work ran in this call.
    Executed {
        /// The return value of the work.
        value: T,
        /// False if the record expired, was lost or was resolved before COMPLETE. The work may then run again.
        stored: bool,
    },
    /// The work ran in an earlier call.
    Replayed {
        /// The stored value.
        value: T,
    },
    /// Another call is running the work, or a run failed and its hold has not ended.
    Pending,
    /// An earlier call did not complete within its hold. Its work may have taken effect; see
    /// [`resolve_abandoned`](super::ExecutorBuilder::resolve_abandoned).
    Abandoned {
        /// The owner token of that call.
        owner: Vec<u8>,
        /// The end of its hold, by the server's clock.
        since: SystemTime,
        /// The server has no record of an attempt, but cannot rule one out; see [`CallOptions::created_at`](crate::CallOptions::created_at).
        forgotten: bool,
    },
    /// The key was used with another fingerprint.
    Conflict,
}

impl<T> Outcome<T> {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Outcome::Executed { .. } => "executed",
            Outcome::Replayed { .. } => "replayed",
            Outcome::Pending => "pending",
            Outcome::Abandoned { .. } => "abandoned",
            Outcome::Conflict => "conflict",
        }
    }
}
