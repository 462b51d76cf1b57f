//! Opens the peer port, for a cluster node and for a shard of one node.

use std::net::SocketAddr;

use idem_options::watch::Watch;
use idem_raft::Consensus;
use idem_transport::{Address, Dialer, NodeAddress, PeerAuth, Secrets, Tls};

use super::error::StartError;
use super::sockets::{bind_tcp, check_certificate};
use crate::config::{Options, is_loopback};
use crate::os::reload;
use crate::os::tcp::Bound;
use crate::replication::PeerPort;

/// The process's settings for links.
#[derive(Clone, Copy)]
pub(super) struct Links<'a> {
    pub(super) options: &'a Options,
    pub(super) tls: Option<&'a Tls>,
    pub(super) dialer: &'a Dialer,
}

pub(super) fn read_secrets(options: &Options) -> Result<Secrets, StartError> {
    let secrets = options
        .cluster_secret_file
        .as_deref()
        .map(Secrets::read)
        .transpose();
    let secrets = secrets.map_err(|error| StartError::usage(format!("cluster-secret-file: {error}")))?;
    Ok(secrets.unwrap_or_default())
}

/// Starts the port's thread, and watches the file of its secret.
pub(super) fn open_port(
    socket: Bound,
    auth: PeerAuth,
    consensus: Option<Consensus>,
    links: Links<'_>,
) -> Result<PeerPort, StartError> {
    let tls = links.tls.filter(|_| links.options.tls_replication).cloned();
    let peers = PeerPort::open(socket, tls, auth, consensus)
        .map_err(|error| StartError::failure(format!("cannot open the peer port: {error}")))?;
    if let Some(path) = links.options.cluster_secret_file.clone() {
        let peers = peers.clone();
        let watch = Watch::new("the cluster secret", [path.clone()]);
        // The file may have changed since `auth` was read.
        if let Ok(secrets) = Secrets::read(&path) {
            peers.set_secrets(secrets);
        }
        reload::register(watch, move || {
            let secrets = Secrets::read(&path)?;
            tracing::info!(secrets = secrets.count(), "read cluster-secret-file");
            peers.set_secrets(secrets);
            Ok(())
        });
    }
    Ok(peers)
}

/// Opens the port of a shard that is not a cluster, and returns its address. `client_port` is the bound one.
pub(super) fn open_for_single_node(
    client_port: u16,
    links: Links<'_>,
) -> Result<(PeerPort, NodeAddress), StartError> {
    let options = links.options;
    let secrets = read_secrets(options)?;
    let mut address = options.cluster_address()?;
    // A node on any free client port also takes any free peer port.
    let has_free_port = address.client.port == 0;
    let port = match options.peer_port {
        None if has_free_port => 0,
        _ => options.peer_listen_port(&address)?,
    };
    let (socket, bound) = bind_tcp(SocketAddr::new(options.bind, port), "peer-port")?;
    if has_free_port {
        (address.client.port, address.peer_port) = (client_port, bound.port());
    }
    check_reach(&address.client, links);
    let auth = PeerAuth::new(address.client.clone(), options.cluster_name(), secrets);
    Ok((open_port(socket, auth, None, links)?, address))
}

/// These are not errors: a proxy may forward the announced address, and a firewall may protect the port.
pub(super) fn check_reach(address: &Address, links: Links<'_>) {
    let options = links.options;
    if let Some(tls) = links.tls {
        check_certificate(tls, options, Some(&address.host));
    }
    if options.bind.is_loopback() && !is_loopback(address) {
        tracing::warn!(
            "this node announces {address} but listens only on {}, so other machines cannot reach it. \
             On a trusted network, add --bind 0.0.0.0 --protected-mode no",
            options.bind
        );
    }
    if !options.bind.is_loopback() && options.cluster_secret_file.is_none() {
        tracing::warn!(
            "the peer port has no secret, so a client that reaches it can act as a node; set cluster-secret-file"
        );
    }
}
