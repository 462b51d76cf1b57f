//! The outgoing links, one per address.
//!
//! A node takes gossip only from links that it has opened. A stray connection therefore cannot claim a voter's address.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_protocol::NodeId;
use idem_transport::{Dialer, NodeAddress, PeerAuth};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::Config;
use crate::link::{Link, frame, hello};
use crate::message::{Call, Envelope, Gossip, Notice, Reply, Request};
use crate::runtime::Task;
use crate::store::Store;

/// A node counts as absent after five missed reports.
const GOSSIP_AGE_MAX: Duration = Duration::from_millis(500);
const SILENCE_MAX: Duration = Duration::from_secs(1);
const RECONNECT_AFTER: Duration = Duration::from_millis(100);
/// The delay of the first attempts after a link has closed. A dying process closes its port just after its links.
const PROBE_AFTER: Duration = Duration::from_millis(10);
const PROBES_MAX: u32 = 5;
const PING_EVERY: Duration = Duration::from_secs(1);
const QUEUED_MAX: usize = 32;

/// A request, and the channel for its reply. Dropping the channel means that there is no reply.
pub(crate) type Pending = (Box<Envelope>, oneshot::Sender<Reply>);

/// The current gossip from each address, or the reason why it is missing.
pub(crate) type Contacts = BTreeMap<NodeAddress, Result<Rc<Gossip>, String>>;

/// A report from an outgoing link.
pub(crate) enum News {
    Gossip(Rc<Gossip>),
    /// The process of this node has ended.
    Gone(NodeId),
}

struct Connected {
    gossip: Rc<Gossip>,
    heard_at: Instant,
    requests: mpsc::Sender<Pending>,
}

type Connection = Rc<RefCell<Result<Connected, String>>>;

#[derive(Clone)]
pub(crate) struct Peers {
    links: Rc<RefCell<BTreeMap<NodeAddress, (Connection, Task)>>>,
    dialer: Dialer,
    auth: PeerAuth,
    store: Store,
    received: mpsc::Sender<News>,
}

impl Peers {
    pub(crate) fn new(config: &Config, store: Store, received: mpsc::Sender<News>) -> Peers {
        Peers {
            links: Rc::default(),
            dialer: config.dialer.clone(),
            auth: config.auth.clone(),
            store,
            received,
        }
    }

    /// Keeps links to exactly these addresses, except for this node's own address.
    pub(crate) fn connect_to(&self, mut addresses: BTreeSet<NodeAddress>) {
        addresses.remove(&self.store.image().endpoint.address);
        let mut links = self.links.borrow_mut();
        links.retain(|address, _| addresses.remove(address));
        for address in addresses {
            let connection = Rc::new(RefCell::new(Err("timed out".to_owned())));
            let outbound = Outbound {
                dialer: self.dialer.clone(),
                auth: self.auth.clone(),
                address: address.clone(),
                last: None,
                connection: connection.clone(),
                store: self.store.clone(),
                received: self.received.clone(),
            };
            links.insert(address, (connection, Task::spawn(outbound.run())));
        }
    }

    pub(crate) fn contacts(&self) -> Contacts {
        let contact = |connection: &Connection| match &*connection.borrow() {
            Ok(peer) if peer.heard_at.elapsed() <= GOSSIP_AGE_MAX => Ok(peer.gossip.clone()),
            Ok(_) => Err("timed out".to_owned()),
            Err(reason) => Err(reason.clone()),
        };
        self.links
            .borrow()
            .iter()
            .map(|(address, (connection, _))| (address.clone(), contact(connection)))
            .collect()
    }

    /// Drops `reply` if the node is not connected, its queue is full, or its link fails.
    pub(crate) fn forward(&self, to: NodeId, request: Request, reply: oneshot::Sender<Reply>) {
        let incarnation = self.store.raft().known.incarnation;
        for (connection, _) in self.links.borrow().values() {
            if let Ok(peer) = &*connection.borrow()
                && peer.gossip.id == to
            {
                let _ = peer.requests.try_send((
                    Box::new(Envelope {
                        incarnation,
                        to,
                        request,
                    }),
                    reply,
                ));
                return;
            }
        }
    }

    /// Sends a request that has no reply.
    pub(crate) fn send(&self, to: NodeId, request: Request) {
        self.forward(to, request, oneshot::channel().0);
    }
}

struct Outbound {
    dialer: Dialer,
    auth: PeerAuth,
    address: NodeAddress,
    /// The last gossip of a process that is not known to have ended.
    last: Option<Rc<Gossip>>,
    connection: Connection,
    store: Store,
    received: mpsc::Sender<News>,
}

impl Outbound {
    async fn run(mut self) {
        let mut probes = 0..0;
        loop {
            let Err(error) = self.exchange().await;
            if self.connection.replace(Err(error.to_string())).is_ok() {
                probes = 0..PROBES_MAX;
            }
            if error.kind() == ErrorKind::ConnectionRefused
                && let Some(last) = self.last.take()
            {
                let _ = self.received.send(News::Gone(last.id)).await;
            }
            sleep(probes.next().map_or(RECONNECT_AFTER, |_| PROBE_AFTER)).await;
        }
    }

    async fn open(&self) -> io::Result<Link> {
        let NodeAddress { client, peer_port } = self.address.clone();
        let (dialer, name) = (
            self.dialer.to_peer_port(peer_port, &self.auth),
            client.to_string(),
        );
        let opened = async {
            let stream = spawn_blocking(move || dialer.open_link(&client, SILENCE_MAX, &|| false)).await??;
            let (mut link, hello) = (
                Link::new(stream, Vec::new(), SILENCE_MAX)?,
                hello(&self.store.image()),
            );
            link.greet(&hello).await.map(|()| link)
        };
        let opened = opened.await;
        match &opened {
            Ok(_) => self.auth.note_success(&name),
            // Unlike an outage, a wrong secret, certificate or version does not end by itself.
            Err(error)
                if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidData)
                    && self.auth.note_rejection(&name, &error.to_string()) =>
            {
                tracing::warn!("cannot open a link to the node {name}: {error}; retrying");
            }
            Err(_) => {}
        }
        opened
    }

    async fn exchange(&mut self) -> io::Result<Infallible> {
        let mut link = self.open().await?;
        let (requests, mut queue) = mpsc::channel::<Pending>(QUEUED_MAX);
        let mut waiting: BTreeMap<u64, oneshot::Sender<Reply>> = BTreeMap::new();
        let (mut number, mut ping) = (0, interval(PING_EVERY));
        ping.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                notice = link.receive() => match notice? {
                    Notice::Gossip(gossip) => self.take_gossip(gossip.into(), requests.clone()).await?,
                    Notice::Reply(number, reply) => {
                        if let Some((caller, reply)) = waiting.remove(&number).zip(reply) {
                            let _ = caller.send(reply);
                        }
                    }
                },
                Some((envelope, caller)) = queue.recv() => {
                    number += 1;
                    waiting.insert(number, caller);
                    waiting.retain(|_, caller| !caller.is_closed());
                    link.send(&frame(&Call::Request(number, envelope))).await?;
                }
                _ = ping.tick() => link.send(&frame(&Call::Ping)).await?,
            }
        }
    }

    async fn take_gossip(&mut self, gossip: Rc<Gossip>, requests: mpsc::Sender<Pending>) -> io::Result<()> {
        if gossip.endpoint.address != self.address {
            return Err(io::Error::other(format!(
                "it announces itself as \"{}\"",
                gossip.endpoint.address
            )));
        }
        *self.connection.borrow_mut() = Ok(Connected {
            gossip: gossip.clone(),
            heard_at: Instant::now(),
            requests,
        });
        if let Some(last) = self
            .last
            .replace(gossip.clone())
            .filter(|last| last.process != gossip.process)
        {
            let _ = self.received.send(News::Gone(last.id)).await;
        }
        self.received
            .send(News::Gossip(gossip))
            .await
            .map_err(|_| ErrorKind::BrokenPipe.into())
    }
}
