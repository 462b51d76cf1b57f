//! Moves the clients of a pair to its present primary, with the events and the closed connections of a cluster.

use std::time::Duration;

use idem_protocol::Address;

use super::announcer::Announcer;
use super::effect::{Effect, Stranding};
use super::local::Local;

/// The state of a server outside a cluster that answers discovery.
#[derive(Debug)]
pub(super) struct PairAnnouncer {
    /// The address by which this server names itself.
    pub(super) address: Address,
    /// The operator has configured it for a pair.
    pub(super) is_named: bool,
    announcer: Announcer,
    /// The time at which this primary has stopped serving, until it serves again or has closed its clients' connections.
    refusing_since: Option<Duration>,
}

impl PairAnnouncer {
    /// `last` is the primary that the clients may know from before this start.
    pub(super) fn new(last: Address, address: Address, is_named: bool) -> PairAnnouncer {
        PairAnnouncer {
            address,
            is_named,
            announcer: Announcer::after(last),
            refusing_since: None,
        }
    }

    /// `living` is the primary that this server names now.
    pub(super) fn announce(&mut self, living: Option<Address>, local: &mut Local) {
        let is_alive = living.is_some();
        let primary = living.or_else(|| self.announcer.last().cloned());
        self.announcer.check(primary, is_alive, local);
    }

    /// Closes the connections that would keep their clients on a primary that may have been replaced. A replica is often back
    /// within a moment, so that happens only after the timeout, as in a cluster.
    pub(super) fn release_clients(&mut self, is_refusing: bool, is_serving: bool, local: &mut Local) {
        if self.announcer.set_serving(is_serving) {
            self.refusing_since = (!is_serving).then_some(local.inputs.now);
            drop_stranded_clients(Stranding::ServingChanged, local);
        }
        let has_timed_out = |since: &mut Duration| local.since(*since) >= local.inputs.timeouts.failover;
        if !is_refusing {
            self.refusing_since = None;
        } else if self.refusing_since.take_if(has_timed_out).is_some() {
            drop_stranded_clients(Stranding::TimedOut, local);
        }
    }
}

pub(super) fn drop_stranded_clients(cause: Stranding, local: &mut Local) {
    let except = Vec::new();
    local.emit(Effect::DropStrandedClients { cause, except });
}
