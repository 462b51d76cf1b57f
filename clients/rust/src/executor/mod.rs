//! The executor: runs work once per key and stores its result.
//!
//! ```text
//!             ┌─ completed ──────────────────────────────────────────────▶ Replayed
//! BEGIN ──────┼─ pending ────────────────────────────────────────────────▶ Pending
//!             ├─ abandoned ─▶ a takeover, or INSPECT and the resolver ───▶ Abandoned, Replayed, or BEGIN again
//!             ├─ conflict ───────────────────────────────────────────────▶ Conflict
//!             ├─ error ──────────────────────────────────────────────────▶ Failure::Store, no work
//!             └─ acquired ─▶ work ─┬─ value ─▶ COMPLETE ─┬─ 1 ───────────▶ Executed
//!                                  │                     ├─ 0 ─▶ INSPECT ▶ Executed but not stored, or Failure::Superseded
//!                                  │                     └─ error ───────▶ Failure::Unconfirmed with the value
//!                                  ├─ the hold is lost ──────────────────▶ Failure::HoldLost
//!                                  ├─ no effect ───────────────▶ ABORT ──▶ Failure::Work or Failure::NoEffect
//!                                  └─ error, panic, dropped ─▶ (ABORT) ──▶ Failure::Work
//! ```
//!
//! Invariants
//! * A repeat sends one command. A run sends two. Only failures, `wait`, renewal and abandoned records cause more.
//! * The work starts only in the first half of its hold, and runs only until the end of the hold.
//! * ABORT never follows COMPLETE, because the work has taken effect.
//! * Each call has a new owner token.

mod abandoned;
mod builder;
mod call;
mod error;
mod hold;
mod operation;
mod options;
mod outcome;
mod resolver;
mod run;
mod sweep;
mod work_error;

use std::sync::Arc;

pub use abandoned::AbandonedOperation;
pub use builder::ExecutorBuilder;
pub use call::Call;
pub use error::{CallError, Failure};
pub use operation::Operation;
pub use outcome::Outcome;
pub use sweep::{Sweep, SweepOutcome, SweepReport};
pub use work_error::WorkError;

use crate::codec::{Codec, Json};
use crate::confirmer::Confirmer;
use crate::store::Store;
use options::Options;

/// Runs work once per key. Cheap to clone. Calls need a tokio runtime with timers.
///
/// The span `idem_execute_once` records only the name and the outcome of a call. The executor also reports these `metrics`:
/// * The counter `idem_outcomes_total{outcome}` counts `executed`, `replayed`, `pending`, `conflict`, `aborted`, `abandoned` and
///   `superseded`. A call or a sweep that stores its resolver's value counts as `resolved`, and not as `replayed`. `run_again` counts
///   each key that a call's resolver has freed, beside the outcome of that call.
/// * The gauges `idem_unconfirmed_operations` and `idem_unconfirmed_bytes` measure the commands that background tasks repeat.
/// * The counter `idem_confirmed_total{command, result}` counts the ends of those tasks. The unanswered `command` is `begin`,
///   `complete` or `abort`. The `result` is `applied`, `no_effect`, `failed` or `expired`.
#[derive(Clone, Debug)]
pub struct IdempotentExecutor<S, C = Json> {
    confirmer: Confirmer<S>,
    codec: C,
    options: Arc<Options>,
}

impl<S: Store, C: Codec> IdempotentExecutor<S, C> {
    /// Waits until the server has answered every command that background tasks repeat. Call it at shutdown, after the last call.
    ///
    /// While the store is down, this can take as long as the retention, so wrap it in a timeout.
    pub async fn idle(&self) {
        self.confirmer.idle().await;
    }
}
