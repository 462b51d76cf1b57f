//! The decisions of a node whose log is too damaged to start. It votes, and copies everything from a primary.
//!
//! The node keeps its id. A primary of the stored epoch or a later one has every record that this node has acknowledged,
//! except for those that can no longer commit. The finished copy is thus as good as the lost log.

use idem_protocol::control::Control;
use idem_protocol::repl::Hello;
use idem_replica::LinkError;
use idem_replica::follower::Fence;

use crate::register::{NodeStatus, Problem, Topology, Voter};

/// The state of such a node, from its control file.
#[derive(Clone, Copy, Debug)]
pub struct Recopy<'a>(pub &'a Control);

impl Recopy<'_> {
    /// The node's report. It lets the other members choose a primary.
    pub fn status(self, topology: &Topology) -> NodeStatus {
        NodeStatus {
            version: topology.register.version,
            problem: Some(Problem::Unreadable),
            // The lost log may have been the longest, so it must not prove that of a restarted member (rule 7).
            log_epoch: u64::MAX,
            is_log_final: true,
            ..NodeStatus::default()
        }
    }

    /// The node to copy, if the register names one.
    pub fn source(self, topology: &Topology) -> Option<(&Voter, Fence)> {
        let (epoch, primary) = (topology.register.epoch, topology.register.primary);
        let is_usable = epoch >= self.0.newest_epoch.number && primary != self.0.node;
        Some((
            topology.voter(primary).filter(|_| is_usable)?,
            Fence { epoch, primary },
        ))
    }

    /// Fails if the primary's log ends below the records that this node knows to be committed.
    pub fn check(self, primary: &Hello) -> Result<(), LinkError> {
        let (shared, committed) = (primary.durable, self.0.committed);
        if shared < committed {
            return Err(LinkError::Conflict { shared, committed });
        }
        Ok(())
    }
}
