//! Divides the keys among shards: which node runs a command, and how slots move. Nothing here does I/O.
//!
//! Shards send each other no orders. Each primary announces its newest committed Ownership record, and reacts to the
//! records of the other shards with a record of its own:
//!
//! ```text
//! source   Moving ──────────────── pause ─────────▶ Given ───────────▶ Taken ─▶ Done
//!             │    keys, and changed keys    End      ▲  │               ▲
//!             ▼                               ▼       │  ▼               │
//! target   Importing ─────────────────────▶ Received ─┘ Owned ───────────┘
//! ```
//!
//! A source that cannot continue before `Given` commits `Cancelled`. The target reacts with `Discarded` and `Done`.
//! After `Given`, the source takes its slots back only if an operator replaces the target: it commits `Reclaimed`.
//!
//! [`Machine`] has these decisions, and a test searches all their orders. [`Shard`] connects it to the engine.
//!
//! # Vocabulary
//!
//! * **record**: an Ownership record (`idem_protocol::shard`).
//! * **announce**: send a committed record to all nodes of all shards, in a *hint*.
//! * **transfer**: the copying of a move's keys. It lives in the memory of two primaries, and is never resumed.
//!
//! # Invariants
//!
//! 1. A shard serves a slot only if its own log says so. A hint can take a slot away, but cannot give one.
//! 2. A node announces a record only when it has committed the record as the primary.
//! 3. The source appends `Given` only while it pauses the slots, and only after the target's `Received`.
//! 4. The target discards an import only after a later record of its source, a higher version of the slots, or the
//!    replacement of the source.
//! 5. A shard takes part in one move at a time, including its cleanup.
//! 6. A move's id leaves the source only after the commit of `Moving`, so no two moves share an id.
//!
//! # Deliberately absent
//!
//! Consensus across shards, automatic rebalancing, and Redis's `ASK` redirects.

#![forbid(unsafe_code)]

mod directory;
mod driver;
mod machine;

pub use directory::{NodeRow, Peer, ShardRow};
pub use driver::{Effect, Inputs, NextMessage, PAUSE_MAX, Route, Shard};
pub use machine::{Facts, Machine, Refusal, Request, ShardLog, Stage, Transfer};
