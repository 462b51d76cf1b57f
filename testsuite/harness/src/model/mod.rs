//! One workload, one format for histories, and one model that judges them.
//!
//! ```text
//! Workload ──▶ Command ──▶ a server, a cluster or the simulator ──▶ Call ──▶ violations
//!     ▲                                                               │
//!     └────────────────── the owners that replies reveal ◀────────────┘
//! ```
//!
//! A fault test asks one question: could a single server that never fails have given these replies? That covers a key
//! that was granted twice, a lost result, a stale read and a deadline that has moved, so no test needs a verdict of its own.
//! A feature that the model and the workload know thus meets the faults and the other features. Each test chooses its [`Keys`].
//! Only the kill loop has all of them, so a prefix's limit and the edits of strings meet no failover here.
//!
//! The model is a second implementation of `docs/reference/idem.md`, for one key. **It shares no rule with the product,**
//! and imports only the decoder of replies, because a shared mistake would be invisible.
//!
//! | file | subject |
//! |---|---|
//! | `command`, `history` | what a client sends, and what it learns |
//! | `workload` | which commands the clients send |
//! | `record`, `rules`, `expected` | what a command does to a key, and which reply it gets |
//! | `time` | what a client can know about the server's clock |
//! | `judge` | the search for an order of the calls that explains their replies |
//!
//! # Deliberately absent
//!
//! * Relations between keys. The model knows which BEGIN a prefix's limit may refuse, but does not count the prefix.
//! * A needless doubt, and a grant from before the horizon, unless the history has HORIZON and steady clocks.
//! * With shards, a deadline that has moved later, because a slot move may have converted it.
//! * A lowered horizon, and a loss of acknowledged records. `testsuite/src/sim/forgetting` covers them.

mod command;
mod expected;
mod history;
mod judge;
mod record;
mod rules;
mod time;
mod workload;

pub use command::{Action, Attempt, Begin, Command, FAR_FUTURE_MS, Label, Payload};
pub use history::{Call, Outcome};
pub use judge::violations;
pub use time::Clocks;
pub use workload::{Keys, Workload};
