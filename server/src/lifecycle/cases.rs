//! The table of a start: pure functions that decide between a refusal, a copy and the directory's own log.
//!
//! `Loader::recover` gathers the facts, and takes the action of the first row that applies. The letters are not those of
//! the [log's table](idem_wal::recovery), whose verdict is one fact here.
//!
//! # Before the first write
//!
//! An operator needs a refused directory as it was, so these rows come first ([`DirectoryFacts::judge`]).
//!
//! | [`Judgement`] | letter | found | the server |
//! |---|---|---|---|
//! | `DamagedDataNode` | A | ROT, HOLE or lost keys, on a data node of a cluster whose control file is readable | copies its primary |
//! | `FailedCheck` | B | any other [`Fault`] | exits with the error of that check |
//! | `ShardWithoutOption` | C | the log of a shard, without `shard` | exits with 2 |
//! | `ReplicaAsShard` | D | the log of a replica, with `shard` and without `cluster-nodes` | exits with 2 |
//! | `PrimaryWithReplicaof` | E | the log of a primary, with `replicaof` | exits with 3 |
//! | `Accepted` | F | none of these | continues below |
//!
//! # After the acceptance
//!
//! The server next checks its clock (`clock.rs`), and finds out whether it is a cluster node (`voter.rs`). Both can still
//! refuse the start. A new cluster node then writes its first files, so the other rows need new facts ([`StartFacts::next`]).
//!
//! | [`StartAction`] | letter | found | the server |
//! |---|---|---|---|
//! | `ReadAgain` | G | a cluster node has just got an empty log | begins again with row A |
//! | `CopyPrimary` | H | no log, and `walctl init --replicaof` or else the option `replicaof` names a primary | copies that primary |
//! | `RefuseEmpty` | I | no log, and `first_log.rs` forbids a new one | exits with 3 |
//! | `WarnAndOpen` | J | no log, without `--dev` | warns, and begins a log |
//! | `Open` | K | a log, or the temporary directory of `--dev` | opens or begins the log |
//!
//! After a copy, the server also begins again with row A.
//!
//! One refusal comes after this table, and after the log is open. Only the loaded result files show which databases they use, so
//! `Loader::catch_up` checks the option `databases` once more.

use idem_protocol::control::Role;
use idem_wal::recovery::Verdict;

/// The first check of the data that has failed. The checks run in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// This verdict refuses the log.
    Verdict(Verdict),
    /// The data needs more memory or more databases than the options allow.
    Limits,
    /// A result file cannot be read now, but may be intact.
    UnreadableFile,
    /// A live result file has neither readable keys nor an index.
    LostKeys,
}

impl Fault {
    /// Whether the disk has lost data that another node can replace.
    fn is_damage(self) -> bool {
        matches!(
            self,
            Fault::Verdict(Verdict::Rot | Verdict::Hole) | Fault::LostKeys
        )
    }
}

/// The facts about a directory that has been read, and about the options.
#[derive(Clone, Copy, Debug)]
pub(super) struct DirectoryFacts {
    pub(super) fault: Option<Fault>,
    /// The role in the control file, if that file is readable.
    pub(super) role: Option<Role>,
    /// The server votes in a cluster, and is not a witness.
    pub(super) is_data_node: bool,
    /// The log belongs to a shard.
    pub(super) has_ownership: bool,
    pub(super) is_shard: bool,
    pub(super) has_cluster_nodes: bool,
    pub(super) has_replicaof: bool,
}

/// The rows A to F.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Judgement {
    DamagedDataNode,
    FailedCheck,
    ShardWithoutOption,
    ReplicaAsShard,
    PrimaryWithReplicaof,
    Accepted,
}

impl DirectoryFacts {
    /// The first of the rows A to F that applies.
    pub(super) fn judge(self) -> Judgement {
        let can_copy = self.is_data_node && self.role.is_some();
        let is_single_shard = self.is_shard && !self.has_cluster_nodes;
        if self.fault.is_some_and(Fault::is_damage) && can_copy {
            Judgement::DamagedDataNode
        } else if self.fault.is_some() {
            Judgement::FailedCheck
        } else if self.has_ownership && !self.is_shard {
            Judgement::ShardWithoutOption
        } else if self.role == Some(Role::Replica) && is_single_shard {
            Judgement::ReplicaAsShard
        } else if self.role == Some(Role::Primary) && self.has_replicaof {
            Judgement::PrimaryWithReplicaof
        } else {
            Judgement::Accepted
        }
    }
}

/// The facts about an accepted directory, once the server knows whether it is a cluster node.
#[derive(Clone, Copy, Debug)]
pub(super) struct StartFacts {
    /// A cluster node has got an empty log since the directory was read.
    pub(super) has_started_empty: bool,
    /// The verdict is not NEW.
    pub(super) has_log: bool,
    /// The options allow a start without a log.
    pub(super) may_be_empty: bool,
    /// The directory or the options name a primary to copy.
    pub(super) has_primary: bool,
    /// The directory is the temporary one of `--dev`.
    pub(super) is_temporary: bool,
}

/// The rows G to K.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartAction {
    ReadAgain,
    CopyPrimary,
    RefuseEmpty,
    WarnAndOpen,
    Open,
}

impl StartFacts {
    /// The first of the rows G to K that applies.
    pub(super) fn next(self) -> StartAction {
        if self.has_started_empty {
            StartAction::ReadAgain
        } else if !self.has_log && self.has_primary {
            StartAction::CopyPrimary
        } else if !self.has_log && !self.may_be_empty {
            StartAction::RefuseEmpty
        } else if !self.has_log && !self.is_temporary {
            StartAction::WarnAndOpen
        } else {
            StartAction::Open
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULTS: [Option<Fault>; 9] = [
        None,
        Some(Fault::Verdict(Verdict::Rot)),
        Some(Fault::Verdict(Verdict::Hole)),
        Some(Fault::Verdict(Verdict::Foreign)),
        Some(Fault::Verdict(Verdict::Bug)),
        Some(Fault::Verdict(Verdict::IoError)),
        Some(Fault::Limits),
        Some(Fault::UnreadableFile),
        Some(Fault::LostKeys),
    ];
    const ROLES: [Option<Role>; 4] = [
        None,
        Some(Role::Primary),
        Some(Role::Replica),
        Some(Role::ClusterNode),
    ];

    fn all_found() -> Vec<DirectoryFacts> {
        let mut all = Vec::new();
        for fault in FAULTS {
            for role in ROLES {
                all.extend((0_u32..1 << 5).map(|bits| DirectoryFacts {
                    fault,
                    role,
                    is_data_node: bits & 1 != 0,
                    has_ownership: bits & 2 != 0,
                    is_shard: bits & 4 != 0,
                    has_cluster_nodes: bits & 8 != 0,
                    has_replicaof: bits & 16 != 0,
                }));
            }
        }
        all
    }

    fn all_accepted() -> impl Iterator<Item = StartFacts> {
        (0_u32..1 << 5).map(|bits| StartFacts {
            has_started_empty: bits & 1 != 0,
            has_log: bits & 2 != 0,
            may_be_empty: bits & 4 != 0,
            has_primary: bits & 8 != 0,
            is_temporary: bits & 16 != 0,
        })
    }

    /// The rows A to F again, with one pattern per row.
    fn expected_judgement(found: DirectoryFacts) -> Judgement {
        match found {
            DirectoryFacts {
                fault: Some(Fault::Verdict(Verdict::Rot | Verdict::Hole) | Fault::LostKeys),
                role: Some(_),
                is_data_node: true,
                ..
            } => Judgement::DamagedDataNode,
            DirectoryFacts { fault: Some(_), .. } => Judgement::FailedCheck,
            DirectoryFacts {
                has_ownership: true,
                is_shard: false,
                ..
            } => Judgement::ShardWithoutOption,
            DirectoryFacts {
                role: Some(Role::Replica),
                is_shard: true,
                has_cluster_nodes: false,
                ..
            } => Judgement::ReplicaAsShard,
            DirectoryFacts {
                role: Some(Role::Primary),
                has_replicaof: true,
                ..
            } => Judgement::PrimaryWithReplicaof,
            _ => Judgement::Accepted,
        }
    }

    /// The rows G to K again.
    fn expected_next(accepted: StartFacts) -> StartAction {
        if accepted.has_started_empty {
            return StartAction::ReadAgain;
        }
        if accepted.has_log {
            return StartAction::Open;
        }
        match (accepted.may_be_empty, accepted.has_primary, accepted.is_temporary) {
            (_, true, _) => StartAction::CopyPrimary,
            (false, false, _) => StartAction::RefuseEmpty,
            (true, false, false) => StartAction::WarnAndOpen,
            (true, false, true) => StartAction::Open,
        }
    }

    #[test]
    fn each_directory_gets_the_expected_judgement() {
        for found in all_found() {
            assert_eq!(found.judge(), expected_judgement(found), "{found:?}");
        }
    }

    #[test]
    fn each_accepted_directory_gets_the_expected_next_step() {
        for accepted in all_accepted() {
            assert_eq!(accepted.next(), expected_next(accepted), "{accepted:?}");
        }
    }
}
