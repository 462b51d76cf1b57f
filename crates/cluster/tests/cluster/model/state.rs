//! The state of the model and the bounds of a search.

use idem_cluster::failover::BrokenRule;

use super::log::Log;

/// Nodes 0 to 2 hold data. The last node replaces a node that has lost its disk.
pub(crate) const NODES: usize = 4;

pub(crate) type RulesId = u32;

/// Zero means no register.
pub(crate) type RegisterId = u16;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct NodeSet(pub(crate) u8);

impl NodeSet {
    pub(crate) fn has(self, node: usize) -> bool {
        self.0 >> node & 1 == 1
    }

    pub(crate) fn set(&mut self, node: usize, is_included: bool) {
        self.0 = self.0 & !(1 << node) | u8::from(is_included) << node;
    }
}

/// The events that a history may still contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Budget {
    pub(crate) failovers: u8,
    pub(crate) writes: u8,
    pub(crate) crashes: u8,
    /// Proposals that add or remove a member.
    pub(crate) changes: u8,
    pub(crate) lost_disks: u8,
    pub(crate) reads: u8,
    pub(crate) disconnects: u8,
}

/// The extent of the search for states in which no write can succeed any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    Unchecked,
    Connected,
    OneLinkCut,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) nodes: usize,
    pub(crate) minimum: usize,
    pub(crate) budget: Budget,
    /// Node 0 begins as the only member, and the other nodes begin empty.
    pub(crate) begins_alone: bool,
    /// A diverged replica may also replace its log with a whole copy.
    pub(crate) copies: bool,
    pub(crate) liveness: Liveness,
}

/// A rule that is switched off: inside `Rules`, or in the part that the model plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Switch {
    Rules(BrokenRule),
    AckBeforeSync,
    FollowOlderEpoch,
    ForgetEpochInCrash,
    CompareWithoutVersion,
    KeepIdAfterLostDisk,
    DeleteLogBeforeCopy,
    ReadWithoutIndex,
    FailoverWithoutCompare,
    InstallOutdatedCopy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Violation {
    /// A primary lacks a write that an earlier epoch acknowledged, or no node has it.
    LostWrite,
    /// Two primaries acknowledged different records at one lsn.
    Fork,
    StaleRead,
    /// No write succeeds although the faults have ended.
    Stuck,
    /// A member lacks an acknowledged write on disk. No client has seen the loss yet.
    MemberBehind,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Node {
    pub(crate) log: Log,
    pub(crate) rules: RulesId,
    pub(crate) synced: u8,
    /// For a read that waits: the number of records that were acknowledged when it arrived.
    pub(crate) read: Option<u8>,
    /// The newest ack that each replica has sent to this primary. It arrives late or never.
    pub(crate) acks: [u8; NODES],
}

/// A change of the members on its way to the register. The default is an empty slot.
#[derive(Clone, Copy, Default)]
pub(crate) struct Proposal {
    pub(crate) base: RegisterId,
    pub(crate) next: RegisterId,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct State {
    pub(crate) nodes: [Node; NODES],
    pub(crate) existing: NodeSet,
    pub(crate) running: NodeSet,
    pub(crate) register: RegisterId,
    pub(crate) proposals: [Proposal; 2],
    /// The register that a failover has read, with [`Switch::FailoverWithoutCompare`].
    pub(crate) failover_base: RegisterId,
    /// The log up to the last acknowledged write, and the lowest epoch that acknowledged each record.
    pub(crate) acknowledged: Log,
    pub(crate) acknowledged_in: Log,
    pub(crate) budget: Budget,
    pub(crate) violation: Option<Violation>,
}

pub(crate) fn mix(hash: u64, word: u64) -> u64 {
    let product = (hash ^ word ^ 0x9E37_79B9_7F4A_7C15) as u128 * 0xD6E8_FEB8_6659_FD93;
    product as u64 ^ (product >> 64) as u64
}

impl State {
    /// Identifies the state. Among 100 million states, the chance of any collision is below 1 in 3000.
    pub(crate) fn fingerprint(&self) -> u64 {
        // The patterns are exhaustive, so that a new field cannot be forgotten.
        let State {
            ref nodes,
            existing,
            running,
            register,
            proposals: [first, second],
            failover_base,
            acknowledged,
            acknowledged_in,
            budget,
            violation,
        } = *self;
        let Budget {
            failovers,
            writes,
            crashes,
            changes,
            lost_disks,
            reads,
            disconnects,
        } = budget;
        let join = |a: u16, b: u16, c: u16, d: u16| {
            (a as u64) << 48 | (b as u64) << 32 | (c as u64) << 16 | d as u64
        };
        let counts = [
            failovers,
            writes,
            crashes,
            changes,
            lost_disks,
            reads,
            disconnects,
            violation.is_some().into(),
        ];
        let mut hash = mix(
            mix(mix(0, u64::from_le_bytes(counts)), acknowledged.0),
            acknowledged_in.0,
        );
        hash = mix(
            hash,
            join(existing.0.into(), running.0.into(), register, failover_base),
        );
        hash = mix(hash, join(first.base, first.next, second.base, second.next));
        for &Node {
            log,
            rules,
            synced,
            read,
            acks: [a, b, c, d],
        } in nodes
        {
            let small = u32::from_le_bytes([a << 4 | b, c << 4 | d, synced, read.unwrap_or(u8::MAX)]);
            hash = mix(mix(hash, log.0), (rules as u64) << 32 | small as u64);
        }
        hash
    }
}
