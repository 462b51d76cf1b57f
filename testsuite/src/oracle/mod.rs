//! Records the replies that clients received, and compares them with the server's state after a crash.
//!
//! # Vocabulary
//!
//! * **writer**: a client with private keys. Its commands run in order, so its keys have one known state after each
//!   operation.
//! * **acknowledged**: the writer received the reply. The effect must survive every crash.
//! * **in flight**: sent, but unanswered when the connection broke. The recovered state must reflect some prefix of a
//!   writer's operations in flight.
//! * **observed**: revealed to a reader. The recovered prefix must include every observed operation, even an
//!   unacknowledged one.
//!
//! Values, owners, fingerprints, results and IDEM deadlines are compared exactly. The first reply that reveals a
//! deadline fixes it for the rest of the test.
//!
//! Two of three BEGINs have KEEP and the other options of the libraries.
//!
//! # Deliberately absent
//!
//! Expiry during a run, because an expired key looks like a lost key. The contract cases cover expiry.
//! Released and forgotten records, which depend on the time too. The simulator covers them.

mod deadlines;
mod error;
mod model;
mod reader;
mod shared;
mod state;
mod writer;

pub use deadlines::Deadlines;
pub use reader::Reader;
pub use shared::SharedKeys;
pub use state::Oracle;
pub use writer::Writer;
