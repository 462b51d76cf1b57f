//! The outgoing links, one per address.
//!
//! A node takes gossip only from links that it has opened. A stray connection therefore cannot claim a voter's address.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_transport::{Dialer, Stream};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::link::{Link, frame, hello};
use super::message::{Call, Envelope, Gossip, Notice, Reply, Request};
use super::runtime::Task;
use super::state::Id;
use super::store::Store;

/// A node counts as absent after five missed reports.
const GOSSIP_AGE_MAX: Duration = Duration::from_millis(500);
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// A new attempt notices the end of a partition sooner than TCP's retransmission does.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const RECONNECT_AFTER: Duration = Duration::from_millis(100);
const PING_EVERY: Duration = Duration::from_secs(1);
const QUEUED_MAX: usize = 32;

/// A request, and the channel for its reply. Dropping the channel means that there is no reply.
pub(super) type Pending = (Box<Envelope>, oneshot::Sender<Reply>);

/// The current gossip from each address, or the reason why it is missing.
pub(super) type Contacts = BTreeMap<String, Result<Rc<Gossip>, String>>;

struct Connected {
    gossip: Rc<Gossip>,
    heard_at: Instant,
    requests: mpsc::Sender<Pending>,
}

type Connection = Rc<RefCell<Result<Connected, String>>>;

#[derive(Clone)]
pub(super) struct Peers {
    links: Rc<RefCell<BTreeMap<String, (Connection, Task)>>>,
    dialer: Dialer,
    store: Store,
    received: mpsc::Sender<Rc<Gossip>>,
}

impl Peers {
    pub(super) fn new(dialer: Dialer, store: Store, received: mpsc::Sender<Rc<Gossip>>) -> Peers {
        Peers {
            links: Rc::default(),
            dialer,
            store,
            received,
        }
    }

    /// Keeps links to exactly these addresses, except for this node's own address.
    pub(super) fn connect_to(&self, mut addresses: BTreeSet<String>) {
        addresses.remove(&self.store.image().endpoint.address);
        let mut links = self.links.borrow_mut();
        links.retain(|address, _| addresses.remove(address));
        for address in addresses {
            let connection = Rc::new(RefCell::new(Err("timed out".to_owned())));
            let outbound = Outbound {
                dialer: self.dialer.clone(),
                logged: None,
                address: address.clone(),
                resolved: Vec::new(),
                connection: connection.clone(),
                store: self.store.clone(),
                received: self.received.clone(),
            };
            links.insert(address, (connection, Task::spawn(outbound.run())));
        }
    }

    pub(super) fn contacts(&self) -> Contacts {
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
    pub(super) fn forward(&self, to: Id, request: Request, reply: oneshot::Sender<Reply>) {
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
    pub(super) fn send(&self, to: Id, request: Request) {
        self.forward(to, request, oneshot::channel().0);
    }
}

struct Outbound {
    dialer: Dialer,
    /// The last refusal that was logged since the link worked.
    logged: Option<String>,
    address: String,
    /// The last successful lookup. It keeps the peer reachable while DNS is down.
    resolved: Vec<SocketAddr>,
    connection: Connection,
    store: Store,
    received: mpsc::Sender<Rc<Gossip>>,
}

impl Outbound {
    async fn run(mut self) {
        loop {
            let Err(error) = self.exchange().await;
            *self.connection.borrow_mut() = Err(error.to_string());
            sleep(RECONNECT_AFTER).await;
        }
    }

    async fn connect(&mut self) -> io::Result<TcpStream> {
        let mut failure = io::Error::from(ErrorKind::TimedOut);
        // The lookup runs on another thread and cannot be cancelled. With a timeout, such threads would accumulate.
        match lookup_host(&self.address).await {
            Ok(resolved) => self.resolved = resolved.collect(),
            Err(error) => failure = error,
        }
        for address in &self.resolved {
            match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => failure = error,
                Err(elapsed) => failure = elapsed.into(),
            }
        }
        Err(failure)
    }

    async fn open(&mut self) -> io::Result<Stream> {
        let (socket, dialer) = (self.connect().await?.into_std()?, self.dialer.clone());
        let (host, _) = self.address.rsplit_once(':').unwrap_or_default();
        let host = host.trim_matches(['[', ']']).to_owned();
        let opened = spawn_blocking(move || dialer.open_link(socket, &host, SILENCE_MAX, &|| false)).await?;
        match &opened {
            Ok(_) => self.logged = None,
            // Unlike an outage, a wrong password or certificate does not end by itself.
            Err(error)
                if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidData)
                    && self.logged != Some(error.to_string()) =>
            {
                tracing::warn!(
                    "cannot open a link to the node {}: {error}; retrying",
                    self.address
                );
                self.logged = Some(error.to_string());
            }
            Err(_) => {}
        }
        opened
    }

    async fn exchange(&mut self) -> io::Result<Infallible> {
        let mut link = Link::new(self.open().await?, Vec::new(), SILENCE_MAX)?;
        let hello = hello(&self.store.image());
        link.greet(&hello).await?;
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

    async fn take_gossip(&self, gossip: Rc<Gossip>, requests: mpsc::Sender<Pending>) -> io::Result<()> {
        if gossip.endpoint.address != self.address {
            return Err(io::Error::other(format!(
                "it announces itself as {:?}",
                gossip.endpoint.address
            )));
        }
        *self.connection.borrow_mut() = Ok(Connected {
            gossip: gossip.clone(),
            heard_at: Instant::now(),
            requests,
        });
        self.received
            .send(gossip)
            .await
            .map_err(|_| ErrorKind::BrokenPipe.into())
    }
}
