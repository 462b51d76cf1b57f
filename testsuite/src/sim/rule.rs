//! The rules that a run can switch off, to prove that the simulator can fail.

use std::fmt;

use clap::ValueEnum;
use idem_cluster::failover::BrokenRule;
use idem_engine::Sabotage;

/// A necessary part of the cluster protocol or of the result store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Rule {
    /// A reply waits for the sync of the record that it reveals.
    ReplyAfterSync,
    /// A replica acknowledges only synced records.
    AckAfterSync,
    /// A replica takes nothing from an older epoch.
    Fence,
    /// A node remembers its epoch across a restart.
    StoreEpoch,
    /// A restarted primary needs a new epoch.
    FreshEpoch,
    /// Replies wait for a member until the register has removed it.
    WaitUntilRemoved,
    /// Replies wait for a new member before the register adds it.
    WaitBeforeAdded,
    /// A new member has the current EpochStart.
    JoinWithEpochStart,
    /// The register compares versions, not the epoch and the members.
    CompareVersions,
    /// The primary remembers an unanswered addition.
    RememberAddition,
    /// Only a member becomes the primary.
    PromoteMembers,
    /// A failover keeps the other members.
    KeepMembers,
    /// A removal leaves at least the minimum of members.
    KeepMinimum,
    /// A reply needs at least the minimum of members.
    ReplyWithMinimum,
    /// A node that has lost its disk gets a new id.
    NewId,
    /// A member keeps its log until the replacement is complete.
    KeepLog,
    /// A reply without a record waits for a read index.
    ConfirmReads,
    /// The register also compares the version of a failover.
    CompareFailovers,
    /// A node discards a whole copy from a replaced primary.
    DiscardOldCopy,
    /// A slow or late node waits for `member-rejoin-ms`.
    WaitBeforeRejoin,
    /// A new primary that has just started takes the time from the voters.
    VoteOnTime,
    /// A source runs no command for its slots while it sends the last keys.
    PauseSlots,
    /// A target translates deadlines to its own clock.
    ShiftDeadlines,
    /// An item leaves the table only after its file is indexed.
    IndexBeforeRelease,
    /// The edit of an item logs a tombstone.
    LogTombstone,
    /// A file lives until its last deadline.
    KeepLiveFiles,
    /// The result of a kept record and its deadline are one log record.
    CompleteWithDeadline,
}

impl Rule {
    /// Whether only a run with shards uses the rule.
    pub fn needs_shards(self) -> bool {
        matches!(self, Rule::PauseSlots | Rule::ShiftDeadlines)
    }

    /// The switch in the engine.
    pub(super) fn sabotage(self) -> Sabotage {
        match self {
            Rule::ReplyAfterSync => Sabotage::ReplyBeforeSync,
            Rule::IndexBeforeRelease => Sabotage::ReleaseBeforeIndex,
            Rule::LogTombstone => Sabotage::LostTombstone,
            Rule::KeepLiveFiles => Sabotage::FileRemovedEarly,
            Rule::CompleteWithDeadline => Sabotage::EternalResult,
            _ => Sabotage::None,
        }
    }

    /// The switch in the failover rules. The simulator itself breaks the other rules.
    pub(super) fn broken_rule(self) -> Option<BrokenRule> {
        Some(match self {
            Rule::FreshEpoch => BrokenRule::ReuseEpoch,
            Rule::WaitUntilRemoved => BrokenRule::RemoveEarly,
            Rule::WaitBeforeAdded => BrokenRule::AddLate,
            Rule::JoinWithEpochStart => BrokenRule::AddWithoutEpochStart,
            Rule::RememberAddition => BrokenRule::ForgetAddition,
            Rule::PromoteMembers => BrokenRule::PromoteNonMember,
            Rule::KeepMembers => BrokenRule::FailoverAlone,
            Rule::KeepMinimum => BrokenRule::RemoveBelowMinimum,
            Rule::ReplyWithMinimum => BrokenRule::IgnoreMinimum,
            _ => return None,
        })
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no rule is hidden").get_name())
    }
}

/// A necessary rule of a primary and its replica outside a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum PairRule {
    /// REPLICAOF only changes an address.
    KeepOnReplicaOf,
    /// A replica takes no copy from a primary whose history lacks its records.
    CompareHistories,
    /// A primary offers no copy if it has another record in the place of the replica's last one.
    CompareLastRecord,
    /// A replica that has been ahead takes no copy from a primary that can no longer compare that record.
    StayAhead,
    /// A replica remembers across a restart that it has been ahead.
    StoreAhead,
    /// The operator keeps a primary whose log has a promotion that the replica's log lacks.
    KeepPromotedLog,
}
