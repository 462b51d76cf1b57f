//! Loads the certificates and binds the sockets for clients.

use std::fmt::Display;
use std::io::ErrorKind;
use std::net::SocketAddr;

use idem_options::watch::Watch;
use idem_transport::{ClientAuth, Tls, Uses};

use super::error::StartError;
use crate::config::Options;
use crate::conn::Listener;
use crate::os::reload;
use crate::os::tcp::{self, Bound};

/// Loads the certificates if the server uses TLS, and watches their files.
pub(super) fn load_tls(options: &Options) -> Result<Option<Tls>, StartError> {
    if !options.uses_tls() {
        return Ok(None);
    }
    let watch = Watch::new("the TLS certificates", options.tls_files.paths());
    let tls = Tls::load(options.tls_files.clone(), options.tls_auth_clients)
        .map_err(|error| StartError::usage(format!("cannot load the TLS certificates: {error}; check tls-cert-file, tls-key-file and tls-ca-cert-file")))?;
    check_certificate(&tls, options, None);
    let shared = tls.clone();
    reload::register(watch, move || shared.reload());
    Ok(Some(tls))
}

/// Sets what a reload requires of the certificate. `cluster_host` is the name that other cluster nodes dial.
///
/// A problem only logs an error, because the other sockets work and a new file repairs this one.
pub(super) fn check_certificate(tls: &Tls, options: &Options, cluster_host: Option<&str>) {
    // A cluster node's first check came before it knew its address.
    let logged = cluster_host.and_then(|_| tls.problem());
    tls.set_uses(Uses {
        is_server: options.tls_port.is_some() || options.tls_metrics,
        // The other nodes are assumed to have the same options.
        is_client: options.tls_replication
            && (options.tls_auth_clients != ClientAuth::Off || cluster_host.is_some()),
        host: cluster_host
            .filter(|_| options.tls_replication)
            .map(str::to_owned),
    });
    if let Some(problem) = tls.problem().filter(|problem| Some(problem) != logged.as_ref()) {
        tracing::error!("TLS connections will fail: the certificate in tls-cert-file {problem}");
    }
}

/// The TCP addresses, with the ports chosen for port 0.
#[derive(Clone, Copy)]
pub(super) struct Addresses {
    pub(super) plain: Option<SocketAddr>,
    pub(super) tls: Option<SocketAddr>,
}

impl Addresses {
    /// The plaintext address, or else the TLS address.
    pub(super) fn first(self) -> SocketAddr {
        self.plain
            .or(self.tls)
            .expect("the options have at least one port")
    }

    /// The address that other nodes connect to.
    pub(super) fn for_links(self, options: &Options) -> SocketAddr {
        self.tls
            .filter(|_| options.tls_replication)
            .unwrap_or(self.first())
    }
}

/// Bound sockets that do not listen yet.
pub(super) struct Sockets {
    plain: Option<(Bound, SocketAddr)>,
    tls: Option<(Bound, SocketAddr)>,
}

impl Sockets {
    pub(super) fn bind(options: &Options) -> Result<Sockets, StartError> {
        let bind = |port: Option<u16>, option| {
            port.map(|port| bind_tcp(SocketAddr::new(options.bind, port), option))
        };
        Ok(Sockets {
            plain: bind(options.port, "port").transpose()?,
            tls: bind(options.tls_port, "tls-port").transpose()?,
        })
    }

    pub(super) fn addresses(&self) -> Addresses {
        let [plain, tls] =
            [&self.plain, &self.tls].map(|socket| socket.as_ref().map(|(_, address)| *address));
        Addresses { plain, tls }
    }

    pub(super) fn listen(self, certificates: Option<&Tls>) -> Result<Vec<Listener>, StartError> {
        assert!(
            self.tls.is_none() || certificates.is_some(),
            "the TLS port must not serve plaintext"
        );
        let mut listeners = Vec::new();
        for (socket, tls) in [(self.plain, None), (self.tls, certificates)] {
            if let Some((bound, address)) = socket {
                listeners.push(Listener {
                    socket: bound.listen().map_err(|error| cannot_listen(address, error))?,
                    tls: tls.cloned(),
                });
            }
        }
        Ok(listeners)
    }
}

pub(super) fn bind_tcp(address: SocketAddr, option: &str) -> Result<(Bound, SocketAddr), StartError> {
    let bound = tcp::bind(address).map_err(|error| match error.kind() {
        ErrorKind::AddrInUse if option == "peer-port" => cannot_listen(
            format!("the peer port {address}"),
            format!(
                "{error}; name another one in --cluster-nodes, as HOST:PORT@PEERPORT, or with --peer-port"
            ),
        ),
        ErrorKind::AddrInUse => cannot_listen(
            address,
            format!("{error}; choose another with --{option}, or any free port with --{option} 0"),
        ),
        ErrorKind::AddrNotAvailable => cannot_listen(
            address,
            format!("{error}; set --bind to an address of this machine"),
        ),
        ErrorKind::PermissionDenied => {
            cannot_listen(address, format!("{error}; choose a --{option} above 1023"))
        }
        _ => cannot_listen(address, error),
    })?;
    let address = bound.address().map_err(|error| cannot_listen(address, error))?;
    Ok((bound, address))
}

fn cannot_listen(address: impl Display, error: impl Display) -> StartError {
    StartError::failure(format!("cannot listen on {address}: {error}"))
}
