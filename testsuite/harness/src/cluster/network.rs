//! Partitions without privileges: TCP proxies at the two announced ports of each node.
//!
//! The hello of a link names its sender and its kind. A cut holds back the bytes and the close of the matching links, as
//! packet loss does. After [`Network::heal`], the old bytes arrive late. Client connections are never cut.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::time::{Duration, Instant};

use idem_protocol::repl::{self, Hello, LinkKind, Message};
use idem_transport::PEER_MAGIC;

use crate::nodes::Node;
use crate::rng::Rng;

/// A connection without a hello in this many bytes belongs to a client.
const PREFIX_BYTES_MAX: usize = 32 << 10;

/// The links that a cut affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// Raft and the status reports.
    Votes,
    /// Records, heartbeats and acks.
    Data,
    /// Both kinds.
    All,
}

/// The proxies of one cluster. Nodes are named by their index.
pub struct Network {
    shared: Arc<Shared>,
}

struct Shared {
    /// The client ports, and then the peer ports.
    addresses: Vec<SocketAddr>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The source, the target and the kind of the bytes that do not pass.
    cuts: Vec<(usize, usize, Traffic)>,
    /// By node. A link has the larger delay of its two ends.
    delays: [Duration; 3],
    chunks_held_back: u64,
    is_dropped: bool,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Network {
    pub(super) fn to(nodes: &[Node]) -> Network {
        let count = nodes.len();
        let peer_ports = nodes.iter().map(Node::peer_address);
        let nodes = Vec::from_iter(nodes.iter().map(|node| node.address).chain(peer_ports));
        let bind = |_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let listeners: Vec<_> = nodes.iter().map(bind).collect();
        let shared = Arc::new(Shared {
            addresses: listeners
                .iter()
                .map(|listener| listener.local_addr().expect("the listener is bound"))
                .collect(),
            state: Mutex::default(),
            changed: Condvar::new(),
        });
        for (index, listener) in listeners.into_iter().enumerate() {
            let shared = Arc::clone(&shared);
            let address = nodes[index];
            std::thread::spawn(move || {
                for caller in listener
                    .incoming()
                    .flatten()
                    .take_while(|_| !shared.lock().is_dropped)
                {
                    // While the node is down, the caller sees a closed connection.
                    let _ = Link::spawn(caller, index % count, address, &shared);
                }
            });
        }
        Network { shared }
    }

    /// The announced client addresses.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.shared.addresses[..self.shared.addresses.len() / 2]
    }

    /// The entries of `cluster-nodes`.
    pub fn cluster_addresses(&self) -> Vec<String> {
        let peers = &self.shared.addresses[self.addresses().len()..];
        let entry = |(client, peer): (_, &SocketAddr)| format!("{client}@{}", peer.port());
        self.addresses().iter().zip(peers).map(entry).collect()
    }

    /// Holds back `traffic` in one direction, whichever node has opened the link.
    pub fn cut_one_way(&self, source: usize, target: usize, traffic: Traffic) {
        self.shared.lock().cuts.push((source, target, traffic));
    }

    /// Holds back `traffic` between two nodes.
    pub fn cut(&self, a: usize, b: usize, traffic: Traffic) {
        self.cut_one_way(a, b, traffic);
        self.cut_one_way(b, a, traffic);
    }

    /// Holds back `traffic` between `node` and all other nodes.
    pub fn isolate(&self, node: usize, traffic: Traffic) {
        for other in (0..self.addresses().len()).filter(|other| *other != node) {
            self.cut(node, other, traffic);
        }
    }

    /// Holds back random traffic of `node`: in one direction, to one other node, or to both.
    pub fn cut_at_random(&self, node: usize, rng: &mut Rng) {
        let others = Vec::from_iter((0..self.addresses().len()).filter(|other| *other != node));
        let other = rng.pick(&others);
        let traffic = rng.pick(&[Traffic::All, Traffic::All, Traffic::Data, Traffic::Votes]);
        match rng.below(4) {
            0 => self.cut_one_way(node, other, traffic),
            1 => self.cut(node, other, traffic),
            _ => self.isolate(node, traffic),
        }
    }

    /// Delays all bytes between `node` and the other nodes, in each direction. The bandwidth stays the same.
    pub fn delay(&self, node: usize, delay: Duration) {
        self.shared.lock().delays[node] = delay;
    }

    /// How often a cut has stopped a link so far.
    pub fn chunks_held_back(&self) -> u64 {
        self.shared.lock().chunks_held_back
    }

    /// Removes the cuts that were made with `traffic`.
    pub fn heal_only(&self, traffic: Traffic) {
        self.shared.lock().cuts.retain(|(_, _, kind)| *kind != traffic);
        self.shared.changed.notify_all();
    }

    /// Removes all cuts.
    pub fn heal(&self) {
        self.shared.lock().cuts.clear();
        self.shared.changed.notify_all();
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "the nodes announce {:?}; the cuts are {:?}",
                self.addresses(),
                self.shared.lock().cuts
            );
        }
        self.shared.lock().is_dropped = true;
        self.heal();
        // Wakes the accepting threads.
        for address in &self.shared.addresses {
            let _ = TcpStream::connect(address);
        }
    }
}

/// One connection, with a thread for each direction.
struct Link {
    caller: TcpStream,
    callee: TcpStream,
    callee_index: usize,
    /// The caller's index and the kind of the link, once the hello of a cluster node has arrived.
    identity: OnceLock<(usize, Traffic)>,
    shared: Arc<Shared>,
}

impl Link {
    fn spawn(
        caller: TcpStream,
        callee_index: usize,
        address: SocketAddr,
        shared: &Arc<Shared>,
    ) -> io::Result<()> {
        let callee = TcpStream::connect(address)?;
        callee.set_nodelay(true)?;
        caller.set_nodelay(true)?;
        let link = Arc::new(Link {
            caller,
            callee,
            callee_index,
            identity: OnceLock::new(),
            shared: Arc::clone(shared),
        });
        for is_from_caller in [true, false] {
            let link = Arc::clone(&link);
            std::thread::spawn(move || link.forward(is_from_caller));
        }
        Ok(())
    }

    fn forward(&self, is_from_caller: bool) {
        let (mut source, target) = if is_from_caller {
            (&self.caller, &self.callee)
        } else {
            (&self.callee, &self.caller)
        };
        let (mut buffer, mut prefix) = ([0; 16 << 10], Vec::new());
        let mut queue = None;
        loop {
            let count = source.read(&mut buffer).unwrap_or(0);
            if is_from_caller && self.identity.get().is_none() && prefix.len() < PREFIX_BYTES_MAX {
                prefix.extend_from_slice(&buffer[..count]);
                find_hello(&prefix).inspect(|hello| self.identify(hello));
            }
            self.wait_while_cut(is_from_caller);
            let delays = self.shared.lock().delays;
            let bytes = &buffer[..count];
            let delay = self.identity.get().map_or(Duration::ZERO, |(caller, _)| {
                delays[*caller].max(delays[self.callee_index])
            });
            let is_open = if delay.is_zero() && queue.is_none() {
                deliver(target, bytes)
            } else {
                let queue = queue.get_or_insert_with(|| delivery_queue(target));
                queue.send((Instant::now() + delay, bytes.to_vec())).is_ok()
            };
            if count == 0 || !is_open {
                return;
            }
        }
    }

    fn identify(&self, hello: &Hello) {
        let traffic = if hello.kind == LinkKind::Voter {
            Traffic::Votes
        } else {
            Traffic::Data
        };
        if let Some(index) = self
            .shared
            .addresses
            .iter()
            .position(|address| hello.address.split('@').next() == Some(&address.to_string()))
        {
            self.identity.get_or_init(|| (index, traffic));
        }
    }

    fn wait_while_cut(&self, is_from_caller: bool) {
        let Some(&(caller, traffic)) = self.identity.get() else {
            return;
        };
        let (source, target) = if is_from_caller {
            (caller, self.callee_index)
        } else {
            (self.callee_index, caller)
        };
        let is_cut = |state: &mut State| {
            [traffic, Traffic::All]
                .iter()
                .any(|kind| state.cuts.contains(&(source, target, *kind)))
        };
        let mut state = self.shared.lock();
        if is_cut(&mut state) {
            state.chunks_held_back += 1;
            drop(self.shared.changed.wait_while(state, is_cut));
        }
    }
}

/// An empty slice ends the stream. Returns whether the stream is still open.
fn deliver(mut target: &TcpStream, bytes: &[u8]) -> bool {
    let is_open = !bytes.is_empty() && target.write_all(bytes).is_ok();
    if !is_open {
        let _ = target.shutdown(Shutdown::Write);
    }
    is_open
}

/// Starts a thread that delivers each chunk at its time.
fn delivery_queue(target: &TcpStream) -> mpsc::Sender<(Instant, Vec<u8>)> {
    let (sender, chunks) = mpsc::channel::<(Instant, Vec<u8>)>();
    let target = target.try_clone().expect("a descriptor is free");
    std::thread::spawn(move || {
        chunks.iter().all(|(at, bytes)| {
            std::thread::sleep(at.saturating_duration_since(Instant::now()));
            deliver(&target, &bytes)
        })
    });
    sender
}

/// The hello in the first bytes of a connection, if it is complete.
fn find_hello(prefix: &[u8]) -> Option<Hello> {
    // The version and the nonce precede the length of the address. Two proofs follow the address.
    let (length, rest) = prefix
        .strip_prefix(PEER_MAGIC)?
        .get(1 + 32..)?
        .split_first_chunk()?;
    let rest = rest.get(usize::from(u16::from_le_bytes(*length)) + 2 * 32..)?;
    match repl::decode(rest) {
        Ok(Some((Message::Hello(hello), _))) => Some(hello),
        _ => None,
    }
}
