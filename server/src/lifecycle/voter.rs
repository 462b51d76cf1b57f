//! Decides whether the server is a cluster node, and starts its Raft thread and its peer port.
//!
//! A node id stands for a log and a Raft file together. A node that has lost either one gets a new id (rule 9).
//!
//! | log | Raft file | the node |
//! |---|---|---|
//! | any | its own, with a cluster | continues |
//! | empty, of a cluster node | its own, without a cluster | continues to wait for a cluster |
//! | of a cluster node | any other, or none | starts empty; its log moves to `diverged/` |
//! | none | with a cluster, or damaged | starts empty |
//! | none, or without data | any other, or none | starts empty if `cluster-nodes` is given |
//! | of a single server or replica | any other, or none | can found a cluster if `cluster-nodes` is given |
//!
//! A log *has data* if it has client records, or if an operator has made it with `walctl init` or `walctl restore`.

use std::net::SocketAddr;
use std::path::Path;
use std::{fs, io};

use idem_cluster::role::ClusterSettings;
use idem_protocol::control::{Control, Role};
use idem_protocol::{Epoch, Lsn, UnixMs};
use idem_raft::{Config, Consensus, FILE_NAME, Identity};
use idem_replica::install;
use idem_transport::{NodeAddress, PeerAuth, Secrets};
use idem_wal::control::CONTROL_NAME;
use idem_wal::recovery::{LogReport, create_cluster_log, may_have_client_records};
use idem_wal::storage::DiskStorage;

use super::directory;
use super::error::StartError;
use super::peer::{self, Links};
use super::sockets::bind_tcp;
use crate::config::{Options, check_cluster_node};
use crate::os::entropy::open_params;
use crate::os::exit::end_at_once;
use crate::os::tcp::Bound;
use crate::replication::PeerPort;

/// The part of a cluster node that outlives a restart inside the process.
pub(super) struct Voter {
    pub(super) peers: PeerPort,
    pub(super) consensus: Consensus,
    pub(super) address: NodeAddress,
    pub(super) settings: ClusterSettings,
}

/// A cluster node whose configuration has passed every check. It has changed no file.
struct Prepared<'a> {
    links: Links<'a>,
    address: NodeAddress,
    is_witness: bool,
    secrets: Secrets,
    socket: Bound,
}

impl Prepared<'_> {
    fn new<'a>(stored: Option<&Identity>, links: Links<'a>) -> Result<Prepared<'a>, StartError> {
        let options = links.options;
        check_cluster_node(options)?;
        let (address, is_witness) = address_and_kind(stored, options)?;
        options.check_cluster_name(&address)?;
        let secrets = peer::read_secrets(options)?;
        let port = options.peer_listen_port(&address)?;
        let (socket, _) = bind_tcp(SocketAddr::new(options.bind, port), "peer-port")?;
        peer::check_reach(&address.client, links);
        Ok(Prepared {
            links,
            address,
            is_witness,
            secrets,
            socket,
        })
    }

    fn start(self, dir: &Path, control: &Control, has_data: bool) -> Result<Voter, StartError> {
        let Links { options, dialer, .. } = self.links;
        let auth = PeerAuth::new(self.address.client.clone(), options.cluster_name(), self.secrets);
        let config = Config {
            dir: dir.to_owned(),
            node: control.node,
            log_cluster: control.cluster,
            address: self.address.clone(),
            nodes: options.cluster_nodes.clone(),
            is_witness: self.is_witness,
            has_data,
            auto_init: options.auto_init,
            must_join: knows_of_cluster(control),
            dialer: dialer.clone(),
            auth: auth.clone(),
            on_fatal: end_at_once,
        };
        let consensus = Consensus::start(config).map_err(|error| raft_error(&options.dir, &error))?;
        let peers = peer::open_port(self.socket, auth, Some(consensus.clone()), self.links)?;
        let settings = ClusterSettings {
            address: self.address.client.clone(),
            is_witness: self.is_witness,
            can_truncate: true,
            broken_rule: None,
        };
        Ok(Voter {
            peers,
            consensus,
            address: self.address,
            settings,
        })
    }
}

/// Starts a node that belongs to a cluster before it reads its log, which can take minutes. The node votes meanwhile.
pub(super) fn resume(
    dir: &Path,
    control: Option<&Control>,
    links: Links<'_>,
) -> Result<Option<Voter>, StartError> {
    let Some(control) = control.filter(|control| control.role == Role::ClusterNode) else {
        return Ok(None);
    };
    match idem_raft::read_identity(dir) {
        Ok(Some(identity)) if identity.cluster.is_some() && identity.node == control.node => {
            Prepared::new(Some(&identity), links)?
                .start(dir, control, false)
                .map(Some)
        }
        // `start` reports a damaged file.
        Ok(_) | Err(idem_raft::Error::Damaged(_)) => Ok(None),
        Err(error) => Err(raft_error(dir, &error)),
    }
}

/// The result of [`start`].
pub(super) enum Start {
    /// The server is a single server or a replica.
    NoCluster,
    Started(Voter),
    /// The node has a new, empty log. The caller must verify the directory again.
    StartedEmpty(Voter),
}

/// The Raft file, in relation to the log.
enum RaftFile {
    Own(Identity),
    /// The file belongs to another log, or to an earlier state of this one.
    Foreign(Identity),
    Damaged(String),
    Missing,
}

impl RaftFile {
    fn read(dir: &Path, report: &LogReport) -> Result<RaftFile, StartError> {
        let identity = match idem_raft::read_identity(dir) {
            Ok(Some(identity)) => identity,
            Ok(None) => return Ok(RaftFile::Missing),
            Err(idem_raft::Error::Damaged(reason)) => return Ok(RaftFile::Damaged(reason)),
            Err(error) => return Err(raft_error(dir, &error)),
        };
        let is_own = report.control.as_ref().is_some_and(|control| {
            let has_joined = control.role == Role::ClusterNode && report.end_lsn > Lsn::ZERO;
            control.node == identity.node && (identity.cluster.is_some() || !has_joined)
        });
        Ok(if is_own {
            RaftFile::Own(identity)
        } else {
            RaftFile::Foreign(identity)
        })
    }

    fn may_have_cluster(&self) -> bool {
        match self {
            RaftFile::Own(identity) | RaftFile::Foreign(identity) => identity.cluster.is_some(),
            RaftFile::Damaged(_) => true,
            RaftFile::Missing => false,
        }
    }

    /// The reason why the directory is that of a cluster node, but cannot continue under its id.
    fn loss(&self, control: Option<&Control>) -> Option<String> {
        let Some(control) = control else {
            return self.may_have_cluster().then(|| "its log is missing".to_owned());
        };
        match self {
            _ if control.role != Role::ClusterNode => None,
            RaftFile::Own(_) => None,
            RaftFile::Foreign(_) => Some(format!("its file `{FILE_NAME}` does not belong to its log")),
            RaftFile::Damaged(reason) => Some(format!("its file `{FILE_NAME}` is damaged ({reason})")),
            RaftFile::Missing => Some(format!("its file `{FILE_NAME}` is missing")),
        }
    }
}

/// Applies the table above to a directory whose verdict allows a start. A configuration error changes nothing.
pub(super) fn start(
    storage: &DiskStorage,
    report: &LogReport,
    was_restored: bool,
    links: Links<'_>,
) -> Result<Start, StartError> {
    let dir = storage.current_path();
    let control = report.control.as_ref();
    let options = links.options;
    let raft = RaftFile::read(&dir, report)?;
    let loss = raft.loss(control);
    let has_role = control.is_some_and(|control| control.role == Role::ClusterNode);
    let stored = match &raft {
        RaftFile::Own(identity) if has_role || identity.cluster.is_some() => Some(identity),
        _ => None,
    };
    if stored.is_none() && options.cluster_nodes.is_empty() {
        // The node does not know its peer port, so it must not bind one.
        return match loss {
            Some(reason) => Err(StartError::usage(format!(
                "{} belongs to a cluster node, but {reason}; nothing was changed. Start the node with --cluster-nodes \
                 to join the cluster as a new node",
                options.dir.display()
            ))),
            None => reject_cluster_options(options).map(|()| Start::NoCluster),
        };
    }
    let prepared = Prepared::new(stored, links)?;
    let has_data = loss.is_none() && (was_restored || has_client_records(report));
    if prepared.is_witness && has_data {
        return Err(StartError::usage(format!(
            "witness: the log in {} has client records or comes from `walctl init`, but a witness holds no data; use an empty directory",
            options.dir.display()
        )));
    }
    let surviving = control.filter(|_| stored.is_some() || has_data);
    let control = match surviving {
        Some(control) => control.clone(),
        None => start_empty(storage, report, &raft, options)?,
    };
    if let RaftFile::Damaged(_) = raft {
        fs::remove_file(dir.join(FILE_NAME)).map_err(|error| raft_error(&dir, &error.into()))?;
    }
    let node = prepared.start(&dir, &control, has_data)?;
    Ok(if surviving.is_some() {
        Start::Started(node)
    } else {
        Start::StartedEmpty(node)
    })
}

fn raft_error(dir: &Path, error: &idem_raft::Error) -> StartError {
    StartError::failure(format!("cannot use {}: {error}", dir.join(FILE_NAME).display()))
}

/// Fails if a server that is not a cluster node has an option of one.
pub(super) fn reject_cluster_options(options: &Options) -> Result<(), StartError> {
    if options.witness {
        let problem = "witness: this server is not a cluster node; add --cluster-nodes or remove the option";
        return Err(StartError::usage(problem.to_owned()));
    }
    Ok(())
}

fn has_client_records(report: &LogReport) -> bool {
    let stored = report.control.as_ref().map_or(0, |control| control.history.len());
    may_have_client_records(report.end_lsn, stored.max(report.epochs.len()))
}

/// A node that knows of an epoch must not help to form an empty cluster. Every operation could run again there.
fn knows_of_cluster(control: &Control) -> bool {
    control.role == Role::ClusterNode && control.newest_epoch.number > 0
}

/// Gives the node an empty log and a new id. Returns the new control file.
///
/// Even a log without client records cannot stay, because its epoch numbers would fence the cluster's primary.
fn start_empty(
    storage: &DiskStorage,
    report: &LogReport,
    raft: &RaftFile,
    options: &Options,
) -> Result<Control, StartError> {
    let dir = storage.current_path();
    let old = report.control.as_ref();
    let loss = raft.loss(old);
    let must_join = loss.is_some() && (raft.may_have_cluster() || old.is_some_and(knows_of_cluster));
    if let Some(reason) = loss.as_ref().filter(|_| must_join) {
        tracing::warn!(
            "this cluster node gets a new node id and an empty log, because {reason}. It waits to join the running \
             cluster. If the cluster is lost, `walctl repair DIR --new-cluster` makes a new one from a member's directory"
        );
    } else if old.is_none() && options.auto_init && !options.witness {
        // If all nodes have the same wrong path, they form a new cluster.
        directory::warn_empty_log(&options.dir);
    }
    // Epoch 1 preserves `must_join` across restarts, and fences no primary.
    let newest_epoch = Epoch {
        number: u64::from(must_join),
        nonce: 0,
    };
    let params = open_params(UnixMs::ZERO, options.wal_segment_bytes);
    let create = || {
        if let Some(end) = &report.end {
            let old_log = loss.is_some().then_some((end.epoch.number, report.end_lsn));
            install::commit_empty(&dir, old_log, newest_epoch, params)?;
            if let Some(path) = install::finish(&dir)? {
                tracing::warn!("the old log of this node is in {}", path.display());
            }
        } else {
            create_cluster_log(storage, params, |control| control.newest_epoch = newest_epoch)
                .map_err(io::Error::other)?;
        }
        Control::decode(&fs::read(dir.join(CONTROL_NAME))?).map_err(io::Error::other)
    };
    create().map_err(|error| directory::cannot("create an empty log in", &options.dir, &error))
}

/// The node's address, and whether it is a witness. The options can change both until the node belongs to a cluster.
fn address_and_kind(stored: Option<&Identity>, options: &Options) -> Result<(NodeAddress, bool), StartError> {
    let has_list = !options.cluster_nodes.is_empty();
    let Some(stored) = stored.filter(|stored| stored.cluster.is_some() || !has_list) else {
        return Ok((options.cluster_address()?, options.witness));
    };
    let address = stored.address.clone();
    if let Ok(given) = options.cluster_address()
        && given != address
        && (has_list || options.announce.is_some())
    {
        tracing::warn!(
            "announce is {given}, but the stored address wins: {address}. Another address needs an empty directory"
        );
    }
    if options.witness != stored.is_witness && (has_list || options.witness) {
        let kind = if stored.is_witness { "witness" } else { "data node" };
        tracing::warn!(
            "the witness option has changed, but the stored kind wins: {kind}. Another kind needs an empty directory"
        );
    }
    Ok((address, stored.is_witness))
}
