//! The answer to a client that asks for the primary, from a cluster node or from a server of a pair.
//!
//! # Why a pair may answer
//!
//! A pair has no register, so after a promotion both servers can be primaries, and a client may ask either. The old one has no
//! replica and can grant nothing. So a primary names itself only while it has its replicas, and a replica names the primary that
//! counts it. A wrong or an outdated answer then only costs the client a `NOREPLICAS` or a `READONLY`.
//!
//! A primary whose number is 0 serves without any replica, and a client with both addresses could run an operation on each server.
//! It therefore never names itself. Under `auto`, it may be an image from before the pair. The exception is a pair's primary that
//! serves alone: its operator has decided that it is the right one, and the other server cannot serve beside it.

use std::time::Duration;

use idem_protocol::{Address, Lsn, NodeId};

use super::cluster_node::{NodeRow, NodeState};
use super::pair_announcer::PairAnnouncer;
use super::{Role, RoleMachine};

/// The nodes that a server tells its clients about.
#[derive(Debug)]
pub struct Listing {
    /// This node and the others that it knows.
    pub rows: Vec<NodeRow>,
    /// The node that clients should use.
    pub primary: Option<NodeId>,
    /// The epoch of that primary.
    pub epoch: u64,
}

impl RoleMachine {
    /// Lets a server outside a cluster answer discovery. It names itself by `address`. `is_named` says that the operator has
    /// configured it for a pair.
    pub fn enable_discovery(&mut self, address: Address, is_named: bool) {
        let last = self.upstream().map_or(&address, |upstream| upstream.address());
        self.discovery = Some(PairAnnouncer::new(last.clone(), address, is_named));
    }

    /// Whether clients can ask this node for the primary.
    pub fn answers_discovery(&self) -> bool {
        self.is_cluster_node() || self.announcer().is_some()
    }

    /// Whether this primary answers discovery, but names no primary until its first replica has caught up.
    pub fn awaits_first_replica(&self) -> bool {
        self.announcer().is_some()
            && matches!(self.role, Role::Primary(_))
            && !self.local.pairing.belongs_to_pair()
    }

    /// Whether this node answers discovery with its own address.
    pub fn names_itself(&self) -> bool {
        match self.cluster() {
            Some(cluster) => cluster.is_serving(),
            None => self.discovery.is_some() && self.is_serving_primary(),
        }
    }

    /// A single server without a name gives no answer, so that a client which takes it for a pair fails at once.
    fn announcer(&self) -> Option<&PairAnnouncer> {
        let pairing = &self.local.pairing;
        self.discovery.as_ref().filter(|discovery| match self.upstream() {
            Some(upstream) => upstream.can_be_counted() || !pairing.is_auto(),
            None => discovery.is_named || pairing.belongs_to_pair(),
        })
    }

    /// The answer to discovery, or `None` if this node gives none.
    pub fn listing(&self) -> Option<Listing> {
        if let Some(cluster) = self.cluster() {
            return Some(Listing {
                rows: cluster.rows(),
                primary: cluster.living_primary().map(|voter| voter.id),
                epoch: cluster.topology().register.epoch,
            });
        }
        let own_address = &self.announcer()?.address;
        let own = (self.local.id, own_address);
        let synced = self.local.inputs.log.synced;
        let primary = self.pair_primary();
        let mut rows = Vec::from_iter(primary.map(|primary| row(primary, NodeState::Primary, synced)));
        if !self.is_serving_primary() {
            rows.push(row(own, NodeState::Member, synced));
        }
        rows.extend(self.replicas().map(|replica| {
            let state = match replica.is_copying {
                true => NodeState::Syncing,
                false => NodeState::Member,
            };
            row((replica.node, &replica.address), state, replica.durable)
        }));
        Some(Listing {
            rows,
            primary: primary.map(|(id, _)| id),
            epoch: self.local.inputs.epoch.number,
        })
    }

    fn is_serving_primary(&self) -> bool {
        matches!(self.role, Role::Primary(_))
            && self.missing_replicas() == 0
            && self.local.pairing.belongs_to_pair()
    }

    /// The primary that this server of a pair names.
    fn pair_primary(&self) -> Option<(NodeId, &Address)> {
        let own_address = &self.announcer()?.address;
        match self.upstream() {
            Some(_) if self.is_promotion_risky() => None,
            Some(upstream) => upstream.followed(&self.local),
            None => self.is_serving_primary().then_some((self.local.id, own_address)),
        }
    }

    /// Tells the clients of a pair about a change of the primary.
    pub(super) fn tick_discovery(&mut self) {
        if self.announcer().is_none() {
            return;
        }
        let living = self.pair_primary().map(|(_, address)| address.clone());
        let (is_refusing, is_serving) = (self.missing_replicas() > 0, self.is_serving_primary());
        if let Some(discovery) = &mut self.discovery {
            discovery.announce(living, &mut self.local);
            discovery.release_clients(is_refusing, is_serving, &mut self.local);
        }
    }
}

fn row((id, address): (NodeId, &Address), state: NodeState, durable: Lsn) -> NodeRow {
    NodeRow {
        id,
        address: address.clone(),
        is_witness: false,
        state,
        status: None,
        durable,
        silent_for: None,
        removal_reason: None,
        rejoin_wait: Duration::ZERO,
    }
}
