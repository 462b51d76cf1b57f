//! The names of the engine's deliberate bugs. `node/sabotage.rs` has their code.

use idem_protocol::Deadline;

/// The deliberate bug to enable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sabotage {
    /// No bug.
    #[default]
    None,
    /// The barrier is the appended lsn, so replies are sent before their data is on disk.
    ReplyBeforeSync,
    /// An IDEM transition logs its value now and its deadline with the next command or tick. A crash between the two
    /// leaves a record that never expires.
    DeadlineInSecondRecord,
    /// COMPLETE logs its result with the deadline of the kept record, and the real deadline with the next command or tick.
    /// A crash between the two leaves a result that never expires.
    EternalResult,
    /// An item leaves the table at its Seal, before its file is indexed.
    ReleaseBeforeIndex,
    /// The edit of an item logs no tombstone.
    LostTombstone,
    /// A file counts as dead before its last deadline.
    FileRemovedEarly,
}

/// Deadlines that were not written with their values.
pub(crate) type LateDeadlines = Vec<(u8, Vec<u8>, Deadline)>;
