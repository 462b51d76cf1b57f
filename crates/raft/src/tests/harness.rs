//! A cluster of Raft threads in one process.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use idem_cluster::register::{Register, Topology, VoterChange};
use idem_protocol::{ClusterId, NodeId};
use idem_transport::{NodeAddress, PeerAuth, Secrets};
use tempfile::TempDir;

use super::world::{Seen, World, read_frame, read_notice};
use crate::image::Image;
use crate::message::{Gossip, Notice, Phase, RaftStatus};
use crate::{Config, Consensus, Done};
use crate::{file, link};

const PATIENCE: Duration = Duration::from_secs(60);

pub(super) fn is_long() -> bool {
    std::env::var_os("IDEM_LONG").is_some()
}

#[track_caller]
pub(super) fn wait<T>(mut probe: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = probe() {
            return value;
        }
        assert!(began.elapsed() < PATIENCE, "timed out");
        sleep(Duration::from_millis(20));
    }
}

#[track_caller]
pub(super) fn until(mut holds: impl FnMut() -> bool) {
    wait(|| holds().then_some(()));
}

pub(super) struct Machine {
    pub config: Config,
    /// The extra duration of each write of the Raft file.
    pub write_ms: Arc<AtomicU64>,
    seen: Arc<Mutex<Seen>>,
    _dir: TempDir,
}

pub(super) struct Cluster {
    pub nodes: Vec<Machine>,
    pub world: Arc<World>,
}

impl Cluster {
    /// Three stopped nodes that list each other.
    pub(super) fn new() -> Cluster {
        let mut cluster = Cluster {
            nodes: Vec::new(),
            world: Arc::default(),
        };
        let list = [(); 3]
            .map(|()| cluster.add_machine())
            .map(|node| cluster.nodes[node].config.address.clone());
        cluster
            .nodes
            .iter_mut()
            .for_each(|node| node.config.nodes = list.to_vec());
        cluster
    }

    pub(super) fn formed() -> Cluster {
        let mut cluster = Cluster::new();
        cluster.start(&[0, 1, 2]);
        cluster.await_voters(&[0, 1, 2]);
        cluster
    }

    pub(super) fn add_machine(&mut self) -> usize {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (dir, number) = (
            tempfile::tempdir().unwrap(),
            u8::try_from(self.nodes.len()).unwrap() + 1,
        );
        // No test uses the client port.
        let address = format!("127.0.0.1:{number}@{}", listener.local_addr().unwrap().port());
        let address: NodeAddress = address.parse().unwrap();
        let auth = PeerAuth::new(address.client.clone(), "idem", Secrets::default());
        let mut nodes = Vec::from_iter(self.nodes.iter().map(|node| node.config.address.clone()));
        nodes.push(address.clone());
        let config = Config {
            dir: dir.path().to_owned(),
            node: NodeId([number; 16]),
            log_cluster: ClusterId([0xc0 + number; 16]),
            address: address.clone(),
            nodes,
            is_witness: false,
            has_data: false,
            auto_init: true,
            must_join: false,
            dialer: idem_transport::Dialer::default(),
            auth: auth.clone(),
            on_fatal: |text| {
                let _ = writeln!(io::stderr(), "fatal: {text}");
                std::process::abort()
            },
        };
        let world = self.world.clone();
        spawn(move || {
            listener
                .incoming()
                .flatten()
                .for_each(|stream| drop(world.clone().serve(stream, address.to_string(), &auth)))
        });
        self.nodes.push(Machine {
            config,
            write_ms: Arc::default(),
            seen: Arc::default(),
            _dir: dir,
        });
        self.nodes.len() - 1
    }

    pub(super) fn start(&mut self, nodes: &[usize]) {
        for &node in nodes {
            let machine = &mut self.nodes[node];
            machine.seen = Arc::default();
            let (write_ms, seen, world) =
                (machine.write_ms.clone(), machine.seen.clone(), self.world.clone());
            let consensus = Consensus::start_with(machine.config.clone(), |file| {
                Arc::new(move |image| {
                    let began = Instant::now();
                    until(|| began.elapsed() >= Duration::from_millis(write_ms.load(Relaxed)));
                    file.write(image)
                })
            })
            .unwrap();
            consensus.subscribe(Box::new(move |event| {
                world.record(&mut seen.lock().unwrap(), event)
            }));
            self.world
                .running
                .lock()
                .unwrap()
                .insert(self.address(node), consensus);
        }
    }

    pub(super) fn stop(&self, node: usize) {
        self.nodes[node].write_ms.store(0, Relaxed);
        let consensus = self.world.running.lock().unwrap().remove(&self.address(node));
        drop(consensus);
    }

    /// Stops the node and gives it a new id, so that its next start replaces the file.
    pub(super) fn wipe(&mut self, node: usize) {
        self.stop(node);
        self.nodes[node].config.node.0[15] += 1;
        self.nodes[node].config.log_cluster.0[15] ^= 0x10;
    }

    pub(super) fn cut(&self, node: usize, others: &[usize]) {
        for &other in others {
            let (a, b) = (self.address(node), self.address(other));
            self.world
                .cuts
                .lock()
                .unwrap()
                .extend([(a.clone(), b.clone()), (b, a)]);
        }
    }

    pub(super) fn heal(&self) {
        self.world.cuts.lock().unwrap().clear();
    }

    pub(super) fn address(&self, node: usize) -> String {
        self.nodes[node].config.address.to_string()
    }

    pub(super) fn id(&self, node: usize) -> NodeId {
        self.nodes[node].config.node
    }

    pub(super) fn handle(&self, node: usize) -> Consensus {
        self.world.running.lock().unwrap()[&self.address(node)].clone()
    }

    pub(super) fn seen(&self, node: usize) -> Seen {
        self.nodes[node].seen.lock().unwrap().clone()
    }

    #[track_caller]
    pub(super) fn topology(&self, node: usize) -> Topology {
        wait(|| self.seen(node).topology)
    }

    pub(super) fn image(&self, node: usize) -> Image {
        wait(|| file::read(&self.nodes[node].config.dir).ok()?).0
    }

    /// Opens a link as an unknown node.
    pub(super) fn connect(&self, node: usize) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let stranger = Image {
            node: NodeId([0xee; 16]),
            ..Image::at_start(&self.nodes[node].config, None)
        };
        self.handle(node)
            .accept(listener.accept().unwrap().0.into(), link::hello(&stranger));
        read_frame(&mut stream).unwrap();
        stream
    }

    pub(super) fn gossip(&self, node: usize) -> Gossip {
        match read_notice(&mut self.connect(node)).unwrap() {
            Notice::Gossip(gossip) => *gossip,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn raft(&self, node: usize) -> RaftStatus {
        match self.gossip(node).phase {
            Phase::Formed(_, raft) => raft,
            Phase::Forming(_) => RaftStatus::default(),
        }
    }

    /// The leader among the first three nodes, then the other two.
    #[track_caller]
    pub(super) fn roles(&self) -> [usize; 3] {
        wait(|| {
            let hops = [0, 1, 2].map(|node| self.raft(node).leader_hops);
            [[0, 1, 2], [1, 0, 2], [2, 0, 1]]
                .into_iter()
                .find(|order| order.map(|node| hops[node]) == [0, 1, 1].map(Some))
        })
    }

    /// The next register. Its epoch identifies the proposer.
    pub(super) fn proposal(&self, node: usize) -> Register {
        let next = self.topology(node).register.successor();
        Register {
            epoch: next.epoch + 1 + node as u64,
            ..next
        }
    }

    /// Makes `node` the primary and the only member, in the steps that the register allows.
    #[track_caller]
    pub(super) fn make_primary(&self, node: usize) {
        let id = self.id(node);
        until(|| {
            let mut next = self.topology(node).register.successor();
            let is_done = next.primary == id;
            if !next.members.insert(id) {
                (next.epoch, next.primary, next.members) = (next.epoch + 1, id, [id].into());
            }
            if !is_done {
                self.handle(node).propose(next);
            }
            is_done
        });
    }

    /// Proposes until the node sees a version that no node had seen before.
    #[track_caller]
    pub(super) fn change_register(&self, node: usize) {
        let newest = self
            .world
            .history
            .lock()
            .unwrap()
            .keys()
            .copied()
            .max()
            .unwrap_or(1);
        until(|| {
            let proposal = self.proposal(node);
            let is_done = proposal.version > newest + 1;
            if !is_done {
                self.handle(node).propose(proposal);
            }
            is_done
        });
    }

    #[track_caller]
    pub(super) fn await_voters(&self, nodes: &[usize]) {
        let expected: BTreeSet<NodeId> = nodes.iter().map(|node| self.id(*node)).collect();
        let voters = |node| {
            Some(
                self.seen(node)
                    .topology?
                    .voters
                    .iter()
                    .map(|voter| voter.id)
                    .collect(),
            )
        };
        until(|| nodes.iter().all(|node| voters(*node).as_ref() == Some(&expected)));
    }

    pub(super) fn add(&self, asked: usize, node: usize) -> Result<(), String> {
        let change = VoterChange::Add(self.nodes[node].config.address.clone());
        outcome(|done| self.handle(asked).change_voters(change, done))
    }

    pub(super) fn remove(&self, asked: usize, node: usize) -> Result<(), String> {
        let change = VoterChange::Remove(self.id(node));
        outcome(|done| self.handle(asked).change_voters(change, done))
    }
}

fn outcome(call: impl FnOnce(Done)) -> Result<(), String> {
    let (sender, receiver) = mpsc::channel();
    call(Box::new(move |outcome| drop(sender.send(outcome))));
    receiver.recv_timeout(PATIENCE).unwrap()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.stop(node));
        if std::thread::panicking() {
            (0..self.nodes.len()).for_each(|node| {
                let stored = file::read(&self.nodes[node].config.dir).ok();
                println!("node {node}: {}", serde_json::to_string(&stored).unwrap());
            });
        } else {
            assert_eq!(*self.world.violations.lock().unwrap(), [""; 0]);
        }
    }
}
