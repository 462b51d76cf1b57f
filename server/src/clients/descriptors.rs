//! Fits `maxclients` to the open file limit. `permits` has the descriptor budget.

use idem_protocol::shard::SHARDS_MAX;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::permits::{Bounds, descriptors_allowed};
use crate::config::Options;

/// The connections that the metrics port keeps open.
pub(crate) const METRICS_CONNECTIONS_MAX: usize = 32;

/// The descriptors of those connections, their listener, their runtime and one file in `/proc`.
const METRICS_DESCRIPTORS: usize = METRICS_CONNECTIONS_MAX + 8;

/// The unfinished handshakes that the peer port keeps open.
pub(crate) const PEER_HANDSHAKES_MAX: usize = 16;

/// The descriptors of those handshakes, their listener and their runtime, and the links between the voters.
/// A direct link also duplicates its socket.
const PEER_DESCRIPTORS: usize = PEER_HANDSHAKES_MAX + 28;

/// The subscribers that a node of a shard serves: five nodes for each shard. It subscribes to fewer nodes.
pub(crate) const SHARD_LINKS_MAX: usize = 5 * SHARDS_MAX;

/// The bounds for client sockets under the present open file limit.
pub(crate) fn client_bounds(options: &Options) -> Bounds {
    bounds_within(descriptors_allowed(), options)
}

fn bounds_within(descriptors: usize, options: &Options) -> Bounds {
    Bounds::within(
        descriptors.saturating_sub(for_other_ports(options)),
        options.maxclients,
    )
}

fn wanted(options: &Options) -> usize {
    Bounds::descriptors_for(options.maxclients).saturating_add(for_other_ports(options))
}

fn for_other_ports(options: &Options) -> usize {
    let for_peers = match options.cluster_enabled {
        true => PEER_DESCRIPTORS + 2 * SHARD_LINKS_MAX,
        false => options.cluster_nodes.first().map_or(0, |_| PEER_DESCRIPTORS),
    };
    options.metrics_port.map_or(0, |_| METRICS_DESCRIPTORS) + for_peers
}

/// Raises the open file limit for `maxclients` clients as far as possible. Returns how many clients fit, at least 1.
pub(crate) fn clients_allowed(options: &Options) -> usize {
    raise(wanted(options));
    let (descriptors, maxclients) = (descriptors_allowed(), options.maxclients);
    let allowed = bounds_within(descriptors, options).served;
    if allowed < maxclients {
        tracing::warn!(
            "maxclients is {allowed} instead of {maxclients}: this process may open only {descriptors} files (ulimit -n)"
        );
    }
    allowed
}

/// Predicts the result of [`clients_allowed`] without changing the limit.
pub(crate) fn clients_possible(options: &Options) -> usize {
    let wanted = wanted(options);
    let maximum = getrlimit(Resource::Nofile).maximum;
    let maximum = maximum.map_or(usize::MAX, |maximum| {
        usize::try_from(maximum).unwrap_or(usize::MAX)
    });
    let descriptors = descriptors_allowed().max(wanted.min(maximum));
    bounds_within(descriptors, options).served
}

fn raise(wanted: usize) {
    if descriptors_allowed() >= wanted {
        return;
    }
    let maximum = getrlimit(Resource::Nofile).maximum;
    let wanted = u64::try_from(wanted).unwrap_or(u64::MAX);
    // `None` means unlimited. If the call fails, the server accepts fewer clients.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(maximum.map_or(wanted, |maximum| maximum.min(wanted))),
            maximum,
        },
    );
}
