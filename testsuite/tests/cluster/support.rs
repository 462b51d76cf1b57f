//! Steps that several tests share.

use idem_testsuite::cluster::{Cluster, Network, Timeouts};
use idem_testsuite::nodes::options;
use idem_testsuite::process::{Client, ClientError, IdemdOptions};
use idem_testsuite::wait::wait_until;

/// The primary removes late members, but no member replaces the primary.
pub(crate) const REMOVALS_ONLY: Timeouts = Timeouts {
    member_ms: Timeouts::QUICK.member_ms,
    ..Timeouts::PATIENT
};

pub(crate) fn quick() -> IdemdOptions {
    Timeouts::QUICK.add_to(options())
}

/// The roles stay as they are until the test changes the timeouts.
pub(crate) fn patient() -> IdemdOptions {
    Timeouts::PATIENT.add_to(options())
}

/// Three members behind proxies.
pub(crate) fn proxied(options: &IdemdOptions) -> (Cluster, Network) {
    let (cluster, network) = Cluster::behind_proxies(Cluster::nodes(options));
    (cluster.start(), network)
}

/// Makes `target` the primary. An overloaded primary may abandon a switchover, so this repeats it.
#[track_caller]
pub(crate) fn switch_to(cluster: &Cluster, target: usize) {
    let address = cluster[target].address;
    wait_until("the switchover succeeds", || {
        let primary = cluster.primary();
        if primary != target {
            cluster[primary].try_ask(&format!("FAILOVER TO {} {}", address.ip(), address.port()));
        }
        primary == target
    });
}

#[track_caller]
pub(crate) fn assert_closed(client: &mut Client) {
    let reply = client.receive();
    assert!(matches!(reply, Err(ClientError::Closed)), "{reply:?}");
}
