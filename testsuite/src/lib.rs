//! The test harness. It checks the server's guarantees under crashes, disk faults and hostile clients.
//!
//! # Vocabulary
//!
//! * **target**: a system under test, such as an in-process node, the real binary or Redis ([`contract::Target`]).
//! * **case**: commands and their expected replies, as text in `protocol/testdata`.
//! * **oracle**: the clients' record of all replies, compared with the server's state after a crash ([`oracle`]).
//! * **observed**: revealed by any reply, including the reply to a read. A crash must not undo an observed write.
//! * **unknown**: sent, but unanswered at a crash. The write may or may not have taken effect.
//! * **trace**: the system calls of a run, recorded by strace ([`trace`]).
//! * **invariant**: a property of the traces or logs of every correct build ([`invariants`]).
//!
//! [`sim`] runs whole clusters in virtual time.
//! [`clients`] runs third-party client libraries, and [`mod@bench`] compares performance with Redis.
//!
//! # Invariants of the harness
//!
//! * The harness can fail: the `sabotage` tests run deliberately broken builds through the same checks.
//! * Every wait has a timeout, and waits for an event where one exists.
//! * Random choices come from a seed. A failing test keeps its directory and prints the command that repeats it
//!   ([`testdir`]).
//! * No test is skipped silently. With `IDEM_REQUIRE_ALL=1`, a missing tool fails the test ([`require`]).
//! * The harness panics when it cannot continue. Outcomes under test, such as a refused start, are returned as values.
//!
//! # Deliberately absent
//!
//! Mocks of the product, and parsers for its formats. `idem-protocol` and `walctl` read the bytes.

#![forbid(unsafe_code)]

pub mod bench;
pub mod callers;
pub mod certificates;
pub mod clients;
pub mod cluster;
pub mod contract;
pub mod docs;
pub mod env;
pub mod faults;
pub mod files;
pub mod fuzz;
pub mod hostile;
pub mod invariants;
pub mod kill_loop;
pub mod ledger;
pub mod nodes;
pub mod oracle;
pub mod process;
pub mod require;
pub mod rng;
pub mod shards;
pub mod sim;
pub mod site;
mod stall;
pub mod testdir;
pub mod trace;
pub mod transactions;
pub mod wait;
pub mod walctl;
