//! Checks the server's guarantees under crashes, disk faults and hostile clients. [`idem_harness`] starts the processes.
//!
//! # Vocabulary
//!
//! * **target**: a system under test, such as an in-process node, the real binary or Redis ([`idem_harness::contract::Target`]).
//! * **case**: commands and their expected replies, as text in `protocol/testdata`.
//! * **ledger**: the calls of a test's clients. The [`model`] judges them.
//! * **trace**: the system calls of a run, recorded by strace ([`trace`]).
//! * **invariant**: a property of the traces or logs of every correct build ([`invariants`]).
//!
//! [`sim`] runs whole clusters in virtual time.
//!
//! The checks can fail: the `sabotage` tests run deliberately broken builds through them.
//!
//! # Deliberately absent
//!
//! Mocks of the product, and parsers for its formats. `idem-protocol` and `walctl` read the bytes.

#![forbid(unsafe_code)]

pub mod faults;
pub mod fuzz;
pub mod hostile;
pub mod invariants;
pub mod kill_loop;
pub mod node_target;
pub mod sim;
mod stream;
pub mod trace;
pub mod transactions;

pub use idem_harness::{
    callers, certificates, clients, cluster, contract, docs, env, files, http, ledger, model, nodes, pair,
    process, progress, require, rng, shards, site, testdir, wait, walctl,
};
