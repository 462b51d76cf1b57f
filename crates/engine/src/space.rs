//! The space table: whether a write runs, waits or fails. It is a pure function from [`Evidence`] to a [`Verdict`].
//!
//! A full disk must refuse new operations first, still take the results of running ones, and always record the time. Expiry
//! then frees it. Each kind of [`Write`] therefore has its own column in [`TABLE`].
//!
//! A write passes the table in two halves, and `maxmemory` is checked between them:
//!
//! 1. `Node::files_verdict` supplies the evidence about the result files. Only the writes of clients, imports, compactions
//!    and a primary's records on a replica take this half.
//! 2. `StoreLog::reserve` in `crates/store` supplies the evidence about the log.
//!
//! The evidence has four sources:
//!
//! | evidence | source |
//! |---|---|
//! | how full the disk is | `Usage::space` in `crates/store/src/space.rs` |
//! | the results that wait in memory for a slow disk or a slow member | `Writing::backlog_limit_bytes` in `crates/store/src/writing.rs` |
//! | whether the record leaves the spare that the log keeps for completions | `StoreLog::place` in `crates/store/src/log/mod.rs` |
//! | whether a cluster's primary depends on a member that lacks space | `Coordinator::members_lack_space` in `crates/cluster` |
//!
//! Two streams stop before they reach the table: an import at `Store::room_bytes` or at the `import_limit` of another node,
//! and the link of a full replica at `Store::stops_reading`.
//!
//! A command that appends nothing, such as most duplicates of a BEGIN, does not meet the table. But the first reply that
//! reveals an expiry or an ended hold needs a Clock record. If that record fails, the command is answered at the log's time.

/// How full the disk is. `crates/store/src/space.rs` computes it. Each level also has the effects of the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// All work runs.
    #[default]
    Ample,
    /// No room is left for imports and compaction. During a compaction, the store gives up the retained log.
    /// `Store::keeps_diverged` decides about the result files in `diverged/`.
    Tight,
    /// The log cannot replace a used spare. BEGIN runs until it would need the space for completions.
    /// From here on, the node *lacks space*: it reports that to its cluster, and keeps no files for copies or old snapshots.
    NoSpare,
    /// The open span's files, the next snapshots and a merge would not fit, or a write of a result file has failed.
    Short,
}

/// A column of the table. A transaction takes the leftmost column of its writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Write {
    /// BEGIN, the other commands with the flag `denyoom`, and the keys of an import.
    NewData,
    /// Any other write, such as DEL or an eviction. Also the Clock record of a read that reveals an expiry.
    Edit,
    /// EXTEND.
    Extension,
    /// COMPLETE and ABORT. Also DropFile, and the Clock record that ends a hold.
    /// Such a write fits the last segment only if it leaves 16 KiB for [`Write::Essential`].
    Completion,
    /// An item that a compaction logs again.
    Compaction,
    /// The Clock record that lets entries expire. A member that lacks space depends on it.
    Expiry,
    /// A record that a replica has received.
    Replicated,
    /// EpochStart, Seal, Ownership and the store's Clock records. A full disk cannot free itself without them.
    Essential,
}

/// A cell of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The write runs, unless a later row stops it.
    Run,
    /// The write is tried again after the next event of the log or the store.
    Wait,
    /// A client's write gets `MISCONF`, and an import ends. The node retries its own records later.
    Fail,
    /// The write is judged again as a completion, but fails unless more than half of the completion spare stays free.
    /// Workers renew their holds again and again, and would otherwise leave no room for their results.
    Half,
}

/// A row of the table. [`Evidence::applies`] has the exact conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Row {
    /// [`Space::Tight`] or worse.
    DiskTight,
    /// [`Space::Short`].
    DiskShort,
    /// The backlog has half of its limit. A compaction stops early, because SCAN's order holds its keys a second time.
    BacklogHalf,
    /// The backlog has reached its limit.
    BacklogAtLimit,
    /// The backlog has twice its limit. Completions get that much, because their work has already run.
    BacklogTwice,
    /// The wal thread cannot write, so free space in the segment is useless.
    LogFailing,
    /// The primary cannot commit without a member that lacks space.
    MemberLacksSpace,
    /// That member may have used half of its completion spare.
    MemberHalfUsed,
    /// The record must begin the next group.
    GroupEnds,
    /// The record needs a new spare, and the disk may supply it. Even a completion waits instead of taking the completion
    /// spare, because every BEGIN would then stall until its replacement is ready.
    SpareComing,
    /// The completion spare is missing, and the disk may supply it.
    ReserveComing,
    /// The record fits only into the space for completions, and the disk has refused a spare.
    OnlyReserveLeft,
    /// The record fits nowhere, and the disk has refused a spare. It may still hold a smaller completion spare.
    SmallSpareComing,
    /// The record fits nowhere, and no spare is coming.
    NothingLeft,
}

/// The first row that applies and does not say `Run` decides. BEGIN has the first column.
#[rustfmt::skip]
pub const TABLE: [(Row, [Verdict; 8]); 14] = {
    use Verdict::{Fail, Half, Run, Wait};
    [
        //                       NewData  Edit  Extension  Completion  Compaction  Expiry  Replicated  Essential
        // The result files.
        (Row::DiskTight,        [Run,     Run,  Run,       Run,        Wait,       Run,    Run,        Run]),
        (Row::DiskShort,        [Fail,    Run,  Run,       Run,        Wait,       Run,    Run,        Run]),
        (Row::BacklogHalf,      [Run,     Run,  Run,       Run,        Wait,       Run,    Run,        Run]),
        (Row::BacklogAtLimit,   [Wait,    Run,  Run,       Run,        Wait,       Run,    Wait,       Run]),
        (Row::BacklogTwice,     [Wait,    Wait, Wait,      Wait,       Wait,       Run,    Wait,       Run]),
        // The log.
        (Row::LogFailing,       [Fail,    Fail, Fail,      Fail,       Fail,       Fail,   Fail,       Fail]),
        (Row::MemberLacksSpace, [Fail,    Fail, Run,       Run,        Fail,       Run,    Run,        Run]),
        (Row::MemberHalfUsed,   [Fail,    Fail, Fail,      Run,        Fail,       Run,    Run,        Run]),
        (Row::GroupEnds,        [Wait,    Wait, Wait,      Wait,       Wait,       Wait,   Wait,       Wait]),
        (Row::SpareComing,      [Wait,    Wait, Wait,      Wait,       Wait,       Wait,   Wait,       Wait]),
        (Row::ReserveComing,    [Wait,    Wait, Wait,      Run,        Wait,       Wait,   Run,        Run]),
        (Row::OnlyReserveLeft,  [Fail,    Fail, Half,      Run,        Fail,       Fail,   Run,        Run]),
        (Row::SmallSpareComing, [Fail,    Fail, Half,      Wait,       Fail,       Fail,   Wait,       Wait]),
        (Row::NothingLeft,      [Fail,    Fail, Fail,      Fail,       Fail,       Fail,   Fail,       Fail]),
    ]
};

/// The results in memory, while they wait for their file or for the barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResultBacklog {
    /// The size of the items in the table.
    pub bytes: u64,
    /// `Writing::backlog_limit_bytes` in `crates/store` chooses it. Zero makes completions wait too.
    pub limit_bytes: u64,
}

/// The space of the members without which a cluster's primary cannot commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Members {
    /// They have space, or the node is not such a primary.
    #[default]
    HaveSpace,
    /// A member has reported [`Space::NoSpare`] or worse.
    LackSpace,
    /// The records since that report may have filled half of its completion spare.
    HalfUsed,
}

/// Where a record would go in the log. The *reserve* is the space for completions: the completion spare, or the rest of
/// the segment that it has become.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fit {
    /// The record fits, and leaves the reserve.
    #[default]
    Free,
    /// The open group is too large with this record.
    NextGroup,
    /// The record fits only into the completion spare.
    TakesReserve,
    /// The record fits, but no completion spare is ready, and the rest of the segment does not replace it.
    WithoutReserve,
    /// Neither the segment nor a ready spare holds the record.
    Nowhere,
}

/// The conditions that one write meets. With the default, no row applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// How full this node's disk is.
    pub space: Space,
    /// `None` if no work is under way that would free memory.
    pub backlog: Option<ResultBacklog>,
    /// The wal thread cannot write.
    pub is_log_failing: bool,
    /// The space of the other nodes.
    pub members: Members,
    /// The record's place in the log.
    pub fit: Fit,
    /// The spare that would give the record a better place has failed within the last second.
    pub is_spare_refused: bool,
    /// No completion spare is ready, and one of the smallest size has not failed within the last second.
    pub may_get_small_spare: bool,
}

impl Evidence {
    /// True if the condition of `row` holds, regardless of the row order.
    #[inline]
    pub fn applies(&self, row: Row) -> bool {
        // A short disk or a failing log may never free the backlog, and a write waits only for work that can end.
        let backlog = self
            .backlog
            .filter(|_| self.space < Space::Short && !self.is_log_failing);
        let is_refused = self.is_spare_refused;
        match row {
            Row::DiskTight => self.space >= Space::Tight,
            Row::DiskShort => self.space == Space::Short,
            Row::BacklogHalf => backlog.is_some_and(|backlog| backlog.bytes >= backlog.limit_bytes / 2),
            Row::BacklogAtLimit => backlog.is_some_and(|backlog| backlog.bytes >= backlog.limit_bytes),
            Row::BacklogTwice => {
                backlog.is_some_and(|backlog| backlog.bytes >= backlog.limit_bytes.saturating_mul(2))
            }
            Row::LogFailing => self.is_log_failing,
            Row::MemberLacksSpace => self.members == Members::LackSpace,
            Row::MemberHalfUsed => self.members == Members::HalfUsed,
            Row::GroupEnds => self.fit == Fit::NextGroup,
            Row::SpareComing => matches!(self.fit, Fit::TakesReserve | Fit::Nowhere) && !is_refused,
            Row::ReserveComing => self.fit == Fit::WithoutReserve && !is_refused,
            Row::OnlyReserveLeft => matches!(self.fit, Fit::TakesReserve | Fit::WithoutReserve) && is_refused,
            Row::SmallSpareComing => self.fit == Fit::Nowhere && is_refused && self.may_get_small_spare,
            Row::NothingLeft => self.fit == Fit::Nowhere && is_refused && !self.may_get_small_spare,
        }
    }

    /// Executes the table.
    #[inline]
    pub fn verdict(&self, write: Write) -> Verdict {
        // Almost every write takes this path.
        if *self == Evidence::default() {
            return Verdict::Run;
        }
        for (row, cells) in &TABLE {
            let verdict = cells[write as usize];
            if verdict != Verdict::Run && self.applies(*row) {
                return verdict;
            }
        }
        Verdict::Run
    }
}

#[cfg(test)]
mod tests;
