//! Asks every node for its state, and merges the answers into one picture.

mod info;
mod take;

use std::collections::BTreeSet;
use std::fmt;

use idem_client::internal::is_at_maxclients;
use idem_client::redis::RedisError;

pub use self::info::{Info, Voter};
pub(crate) use self::take::take;
use crate::dialer::{describe, is_denied};
use crate::error::{Error, Result};
use crate::identity::is_foreign;
use crate::port_forward::Pod;

/// The answer from one address.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The address that was dialed.
    pub address: String,
    /// The reply to INFO.
    pub info: std::result::Result<Info, Failure>,
    /// The reply to NODES. Empty outside a cluster.
    pub voters: Vec<Voter>,
}

/// The reason why an address has given no usable answer.
#[derive(Clone, Debug)]
pub struct Failure {
    /// What the failure says about the node.
    pub kind: FailureKind,
    /// The cause and the next step, for the operator.
    pub text: String,
}

/// What a failure says about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The connection was refused or lost.
    Down,
    /// The node may only be busy.
    TimedOut,
    /// The node runs, but takes no further client.
    AtMaxclients,
    /// TLS or the login has failed, or the server is not idemd.
    Unverified,
    /// The node belongs to another deployment.
    Foreign,
}

impl From<RedisError> for Failure {
    fn from(error: RedisError) -> Failure {
        let kind = match &error {
            error if is_foreign(error) => FailureKind::Foreign,
            error if is_denied(error) => FailureKind::Unverified,
            error if is_at_maxclients(error) => FailureKind::AtMaxclients,
            error if error.is_timeout() => FailureKind::TimedOut,
            _ => FailureKind::Down,
        };
        Failure {
            kind,
            text: describe(&error),
        }
    }
}

/// No node has answered. The list has each address with its failure.
#[derive(Debug)]
pub struct Unreachable(pub Vec<(String, Failure)>);

impl Unreachable {
    /// Whether any address has a failure of this kind.
    pub fn has(&self, kind: FailureKind) -> bool {
        self.0.iter().any(|(_, failure)| failure.kind == kind)
    }

    /// Whether waiting cannot help.
    pub fn is_permanent(&self) -> bool {
        self.has(FailureKind::Unverified)
            || self
                .0
                .iter()
                .all(|(_, failure)| failure.kind == FailureKind::Foreign)
    }
}

impl From<Unreachable> for Error {
    fn from(unreachable: Unreachable) -> Error {
        let reasons = unreachable
            .0
            .iter()
            .map(|(address, failure)| format!("{address}: {}", failure.text));
        Error::new(format!(
            "cannot connect to {}",
            Vec::from_iter(reasons).join("; ")
        ))
    }
}

/// A primary that runs, but gives the tool no answer.
#[derive(Clone, Debug)]
pub struct UnreachablePrimary {
    /// The primary's address.
    pub address: String,
    /// The address of a node that hears it.
    pub follower: String,
    reason: String,
}

impl UnreachablePrimary {
    /// The next step for the operator.
    pub fn advice(&self) -> &'static str {
        match Pod::at(&self.address) {
            Some(_) => {
                "Promote no other node. Outside Kubernetes, pass --port-forward, and check that kubectl reaches the pod."
            }
            None => {
                "Promote no other node. Run this command on a machine that reaches this address, and check the login."
            }
        }
    }
}

impl fmt::Display for UnreachablePrimary {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UnreachablePrimary {
            address,
            follower,
            reason,
        } = self;
        write!(
            out,
            "cannot reach the primary {address}, although {follower} follows it: {reason}"
        )
    }
}

/// One process, or an address at which none has answered.
#[derive(Clone, Debug)]
pub struct Node {
    /// The address that the cluster uses, or else `dialed`.
    pub address: String,
    /// The address that the tool has used.
    pub dialed: String,
    /// The reply to INFO.
    pub info: std::result::Result<Info, Failure>,
    /// The node's entry in [`Survey::voters`].
    pub voter: Option<Voter>,
}

impl Node {
    /// Whether no server has answered at all, not even with a refusal.
    pub fn is_silent(&self) -> bool {
        let kind = self.info.as_ref().err().map(|failure| failure.kind);
        matches!(kind, Some(FailureKind::Down | FailureKind::TimedOut))
    }
}

/// The nodes of one server, pair, cluster or shard, as they have answered.
#[derive(Clone, Debug)]
pub struct Survey {
    /// Sorted by address.
    pub nodes: Vec<Node>,
    /// The voters according to the best informed node. Empty outside a cluster.
    pub voters: Vec<Voter>,
    /// The `cluster-name` of the first cluster node that has answered.
    pub cluster: Option<String>,
    /// The other shards that ADDR names.
    pub other_shards: Vec<Survey>,
}

impl Survey {
    /// The answers of the given addresses must come first.
    pub fn new(answers: Vec<Answer>) -> Survey {
        let answered = || {
            answers
                .iter()
                .filter_map(|answer| Some((answer.info.as_ref().ok()?, &answer.voters)))
        };
        let cluster = answered()
            .find_map(|(info, _)| info.own_cluster())
            .map(String::from);
        let views = answered()
            .filter(|(info, voters)| !voters.is_empty() && info.own_cluster() == cluster.as_deref());
        let best = views.max_by_key(|(info, _)| (info.cluster_version, info.is_serving()));
        // A node that is forming lists only itself.
        let voters = best
            .filter(|(info, _)| info.cluster_epoch > Some(0))
            .map(|(_, voters)| voters.clone());
        let voters = voters.unwrap_or_default();

        let mut nodes = Vec::<Node>::new();
        let mut processes = BTreeSet::new();
        for Answer { address, info, .. } in answers {
            let id = info
                .as_ref()
                .ok()
                .and_then(|info| info.cluster_node_id.as_deref());
            let by_id = voters.iter().find(|voter| Some(&*voter.id) == id);
            // A replaced node shares its address with its successor for a short time.
            let by_address = voters
                .iter()
                .filter(|voter| voter.address == address)
                .min_by_key(|voter| voter.is_down);
            let voter = by_id.or(by_address).cloned();
            let is_listed = match &info {
                // Two addresses can lead to one process.
                Ok(info) => info.run_id.clone().is_none_or(|id| processes.insert(id)),
                // A cluster does not miss a node that it has removed.
                Err(failure) => voter.is_some() || voters.is_empty() || failure.kind == FailureKind::Foreign,
            };
            if is_listed {
                let shown = voter.as_ref().map_or(&address, |voter| &voter.address).clone();
                nodes.push(Node {
                    address: shown,
                    dialed: address,
                    info,
                    voter,
                });
            }
        }
        // A node can answer through a tunnel and not at its own address.
        nodes.sort_by(|a, b| (&a.address, a.info.is_err()).cmp(&(&b.address, b.info.is_err())));
        nodes.dedup_by(|later, first| later.address == first.address && later.info.is_err());
        Survey {
            nodes,
            voters,
            cluster,
            other_shards: Vec::new(),
        }
    }

    /// The nodes that have answered.
    pub fn answering(&self) -> impl Iterator<Item = (&Node, &Info)> {
        self.nodes
            .iter()
            .filter_map(|node| Some((node, node.info.as_ref().ok()?)))
    }

    /// This survey, and those of the other shards in ADDR.
    pub fn shards(&self) -> impl Iterator<Item = &Survey> {
        [self].into_iter().chain(&self.other_shards)
    }

    /// If the nodes are a shard: the address of the node that knows the most about it.
    pub fn shard_node(&self) -> Option<&str> {
        let nodes = self.primary().into_iter().chain(self.answering());
        let mut nodes = nodes.filter(|(node, _)| !node.voter.as_ref().is_some_and(|voter| voter.is_witness));
        nodes
            .find(|(_, info)| info.shard_id.is_some())
            .map(|(node, _)| &*node.dialed)
    }

    /// The nodes that act as primaries. Of the nodes of one cluster, only the one with the highest epoch counts.
    pub fn primaries(&self) -> Vec<(&Node, &Info)> {
        let serving = || self.answering().filter(|(_, info)| info.is_serving());
        let is_replaced = |old: &Info| {
            serving().any(|(_, new)| {
                old.is_cluster_node()
                    && new.master_replid == old.master_replid
                    && new.cluster_epoch > old.cluster_epoch
            })
        };
        serving().filter(|(_, info)| !is_replaced(info)).collect()
    }

    /// The primary, if there is exactly one.
    pub fn primary(&self) -> Option<(&Node, &Info)> {
        <[_; 1]>::try_from(self.primaries()).ok().map(|[primary]| primary)
    }

    /// If no node answers as a primary: the one that another node hears.
    pub fn unreachable_primary(&self) -> Option<UnreachablePrimary> {
        if !self.primaries().is_empty() {
            return None;
        }
        self.answering().find_map(|(follower, info)| {
            let address = info.live_primary(follower.voter.as_ref().is_some_and(|voter| voter.is_witness))?;
            let node = self.nodes.iter().find(|node| node.address == address)?;
            Some(UnreachablePrimary {
                reason: node.info.as_ref().err()?.text.clone(),
                follower: follower.address.clone(),
                address,
            })
        })
    }

    /// Like [`Survey::primary`], with an error for the operator.
    pub fn require_primary(&self) -> Result<(&Node, &Info)> {
        if let Some(primary) = self.unreachable_primary() {
            return Err(Error::new(primary.to_string()).and(primary.advice()));
        }
        let count = if self.primaries().is_empty() {
            "no"
        } else {
            "more than one"
        };
        let error = || Error::new(format!("found {count} primary; `idemctl status` names the cause"));
        self.primary().ok_or_else(error)
    }

    /// The voter with this address, or whose id begins with `name`.
    pub fn voter(&self, name: &str) -> Result<&Voter> {
        let is_named =
            |voter: &&Voter| voter.address == name || (name.len() >= 8 && voter.id.starts_with(name));
        match self.voters.iter().filter(is_named).collect::<Vec<_>>()[..] {
            [voter] => Ok(voter),
            _ => {
                let known: Vec<_> = self
                    .voters
                    .iter()
                    .map(|voter| format!("{} (id {})", voter.address, voter.id))
                    .collect();
                Err(Error::new(format!(
                    "NODE must be the address or the id of exactly one voter: {}",
                    known.join(", ")
                )))
            }
        }
    }
}
