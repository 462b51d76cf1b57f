//! Finds the primary among the nodes of one cluster. An address is no identity, so each link checks the cluster id.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use idem_protocol::repl::{Hello, LinkKind};
use idem_protocol::{ClusterId, NodeId};
use idem_replica::follower::{Follower, FollowerStep};
use idem_replica::history::{Relation, compare, hello};
use idem_replica::receiver::Receiver;
use idem_replica::{Address, LinkError, LinkHandle, NodeList, reconnect_delay};
use idem_transport::Dialer;

use crate::terminal::exit::{Error, Exit, Result};
use crate::terminal::output::note;

/// A fetch that has worked outlasts this much rejection. A password file or a host name can change a moment after its node.
const REJECTED_FOR_MAX: Duration = Duration::from_secs(5);

/// An open link to the primary.
pub(super) struct Link {
    pub(super) primary: Address,
    pub(super) dialer: Dialer,
    pub(super) receiver: Receiver,
    /// Takes the synced lsn, which the link then acknowledges.
    pub(super) handle: LinkHandle,
    /// The reason why the primary offers only a full copy. It has all local records, but not the log after them.
    pub(super) needs_copy: Option<String>,
}

/// The reason why an address gave no link.
enum Failure {
    /// No node answers there at present.
    Down(String),
    /// A node of this cluster is not the primary. It may name one.
    Redirected(Option<Address>, String),
    /// The attempt fails again until an operator acts.
    Rejected(Exit, String),
}

pub(super) struct Nodes<'a> {
    given: &'a [Address],
    /// The voters that a node of this cluster has named.
    voters: NodeList,
    last_primary: Option<Address>,
    cluster: Option<ClusterId>,
    dialer: Dialer,
    /// Silence is not taken for a wrong address. That holds at the latest once a node has answered.
    is_patient: bool,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(given: &'a [Address], dialer: &Dialer, is_patient: bool) -> Nodes<'a> {
        Nodes {
            given,
            voters: NodeList::default(),
            last_primary: None,
            cluster: None,
            dialer: dialer.clone(),
            is_patient,
        }
    }

    /// Forgets the cluster and its nodes, so that the next search accepts any log.
    pub(super) fn forget_cluster(&mut self) {
        *self = Nodes::new(self.given, &self.dialer, self.is_patient);
    }

    /// Finds the primary for a first copy. No local log names the cluster yet, so all given nodes must agree on it.
    pub(super) fn find_source(&mut self) -> Result<Link> {
        let empty = hello(NodeId::default(), LinkKind::Observer, String::new(), None);
        let mut first = None;
        for address in self
            .given
            .iter()
            .filter(|_| self.cluster.is_none() && self.given.len() > 1)
        {
            let Ok((mut receiver, _)) = self.connect(address, &empty) else {
                continue;
            };
            // A node that knows no primary may be empty, with a provisional id.
            if !matches!(
                receiver.next_step(),
                Ok(_) | Err(LinkError::Redirected { primary: Some(_), .. })
            ) {
                continue;
            }
            let cluster = receiver.primary().cluster;
            let (other, expected) = *first.get_or_insert((address, cluster));
            if cluster != expected {
                return Err(Error::Failed(
                    Exit::Foreign,
                    format!(
                        "{other} and {address} belong to different clusters; check the addresses, and give each shard its own fetch"
                    ),
                ));
            }
        }
        self.cluster = self.cluster.or(first.map(|(_, cluster)| cluster));
        self.find(&empty)
    }

    /// Repeats all addresses until the primary accepts `local`. Fails if most of them lead to a rejection, if the
    /// primary lacks records of `local`, or if no node of the cluster answers an impatient start.
    pub(super) fn find(&mut self, local: &Hello) -> Result<Link> {
        self.cluster = self
            .cluster
            .or((!local.history.is_empty()).then_some(local.cluster));
        let began = Instant::now();
        let is_start = self.last_primary.is_none();
        let mut noted = BTreeSet::new();
        let mut rejected_since = None;
        loop {
            let addresses = self.addresses();
            let mut rejections = Vec::new();
            let mut has_answer = false;
            for address in &addresses {
                let mut result = self.attempt(address, local);
                has_answer |= matches!(result, Err(Failure::Redirected(..)));
                if let Err(Failure::Redirected(Some(primary), _)) = &result {
                    result = self.attempt(primary, local);
                }
                let text = match result {
                    Ok(link) => return Ok(link),
                    Err(Failure::Down(text) | Failure::Redirected(_, text)) => text,
                    Err(Failure::Rejected(exit, text)) => {
                        rejections.push(exit);
                        text
                    }
                };
                if noted.insert(text.clone()) {
                    note!("{text}");
                }
            }
            // One node alone may be misconfigured or replaced. Only a primary of this cluster can show that the logs differ.
            let differs = rejections.contains(&Exit::Differs);
            let is_rejected = differs || rejections.len() * 2 > addresses.len();
            rejected_since = is_rejected.then(|| rejected_since.unwrap_or_else(Instant::now));
            let is_silent_start = !(has_answer || self.is_patient);
            self.is_patient |= has_answer || !rejections.is_empty();
            if is_silent_start
                || (is_start && is_rejected)
                || rejected_since.is_some_and(|at| at.elapsed() >= REJECTED_FOR_MAX)
            {
                let exit = if differs {
                    Exit::Differs
                } else {
                    rejections.pop().unwrap_or(Exit::Failed)
                };
                return Err(Error::Failed(
                    exit,
                    "the backup has stopped, because no address leads to its primary".to_owned(),
                ));
            }
            std::thread::sleep(reconnect_delay(began.elapsed()));
        }
    }

    /// The nodes that may have a result file, with the last primary first.
    pub(super) fn peers(&self) -> Vec<(Address, Dialer)> {
        let addresses = self.addresses().into_iter().rev();
        addresses.map(|address| (address, self.dialer.clone())).collect()
    }

    /// The last primary comes last: its link has just ended, and a silent node costs a timeout.
    fn addresses(&self) -> Vec<Address> {
        let all = BTreeSet::from_iter(
            self.given
                .iter()
                .chain(self.voters.iter())
                .chain(&self.last_primary),
        );
        let mut addresses = Vec::from_iter(all.into_iter().cloned());
        addresses.sort_by_key(|address| Some(address) == self.last_primary.as_ref());
        addresses
    }

    fn connect(&self, address: &Address, local: &Hello) -> Result<(Receiver, LinkHandle), LinkError> {
        let follower = Follower::new(local.clone());
        let handle = LinkHandle::new()?;
        Ok((
            Receiver::connect(address, &self.dialer, follower, handle.clone())?,
            handle,
        ))
    }

    fn attempt(&mut self, address: &Address, local: &Hello) -> Result<Link, Failure> {
        let classify = |error: LinkError| {
            let text = format!("{address}: {error}");
            match error {
                LinkError::Redirected { primary, .. } => Failure::Redirected(primary, text),
                // TLS fails with `InvalidData`.
                LinkError::Network(error) if error.kind() != ErrorKind::InvalidData => Failure::Down(text),
                LinkError::Ahead { shared, end } => Failure::Rejected(
                    Exit::Differs,
                    format!("{address} is missing the backup's records from lsn {shared} to {end}"),
                ),
                LinkError::Differs(_) | LinkError::OldEpoch(_) => Failure::Rejected(Exit::Differs, text),
                _ => Failure::Rejected(Exit::Failed, text),
            }
        };
        let (mut receiver, handle) = self.connect(address, local).map_err(classify)?;
        let step = receiver.next_step();
        let remote = receiver.primary();
        if let (Ok(_) | Err(LinkError::Redirected { .. } | LinkError::OtherCluster { .. }), Some(own)) =
            (&step, self.cluster)
        {
            if remote.cluster != own {
                let text = format!(
                    "{address} belongs to the cluster {}, not to {own}",
                    remote.cluster
                );
                return Err(Failure::Rejected(Exit::Foreign, text));
            }
            self.voters = NodeList::of(remote);
        }
        let needs_copy = match step.map_err(classify)? {
            FollowerStep::FullResync(reason)
                if !matches!(compare(local, remote), Relation::Empty | Relation::Prefix) =>
            {
                return Err(Failure::Rejected(Exit::Differs, format!("{address}: {reason}")));
            }
            FollowerStep::FullResync(reason) => Some(reason),
            _ => None,
        };
        self.cluster = Some(remote.cluster);
        self.last_primary = Some(address.clone());
        self.is_patient = true;
        Ok(Link {
            primary: address.clone(),
            dialer: self.dialer.clone(),
            receiver,
            handle,
            needs_copy,
        })
    }
}
