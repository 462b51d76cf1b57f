//! A primary outside a cluster, with or without a replica. No failover and no peer can help its store.
//!
//! The nodes have no role state machine and no network. The replica reads the primary's synced records.

use std::collections::BTreeSet;

use idem_engine::{NoHost, Node, Request, Retry, Session};
use idem_protocol::resp::Args;
use idem_protocol::wal::scan;
use idem_protocol::{Epoch, Lsn, NodeId};
use idem_store::{Inputs, Settings, Store};
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimDisk;

use super::disks;
use super::env::{Actor, Coverage, Env};
use super::invariants::{files_settle, no_doubt_without_damage, same_files, state_equals_replay};
use super::mix::Noise;
use super::node::log::{SimLog, empty_disk};
use super::node::start;
use super::node::workers::{Workers, read_reporting};

const TIMER_MS: u64 = 100;
/// The limit for everything that a test waits for.
const WAIT_MS_MAX: u64 = 30_000;

struct Server {
    disk: SimDisk,
    node: Node,
    log: SimLog,
    workers: Workers,
    seen_files: BTreeSet<String>,
}

impl Server {
    fn start(env: &mut Env<'_>, machine: usize, disk: SimDisk) -> Server {
        disks::limit(env, machine, &disk);
        let (node, log, workers) = start::open(env, machine, &disk, None).expect("the node starts");
        Server {
            disk,
            node,
            log,
            workers,
            seen_files: BTreeSet::new(),
        }
    }

    fn step(&mut self, env: &mut Env<'_>, inputs: &Inputs) {
        let Server {
            node, log, workers, ..
        } = self;
        log.submit();
        workers.step_log(node, log).expect("no sync fails");
        workers.step(env, node, log).expect("no sync fails");
        while env.now.is_multiple_of(TIMER_MS) && node.tick(inputs.time, log) {}
        workers.advance(env, node, log, inputs);
        if log.has_work() {
            env.wake_in(Actor::Machine(0), 1, 3);
        }
        if std::mem::take(&mut workers.has_written) {
            assert_eq!(same_files::check(env, &self.disk, &mut self.seen_files), Ok(()));
        }
    }
}

/// The nodes that a test scripts. Node 0 is the primary. Each method panics if an invariant breaks.
pub struct Single<'a> {
    env: Env<'a>,
    servers: Vec<Server>,
    /// Without its link, the replica gets no records, and trusts only the time of its log.
    pub has_link: bool,
}

impl<'a> Single<'a> {
    /// One or two empty nodes, each with its options and the capacity of its disk.
    pub fn new(
        seed: u64,
        nodes: &[(Settings, u64)],
        coverage: &'a mut Coverage,
        trace: Option<&'a mut dyn FnMut(&str)>,
    ) -> Self {
        let (mut env, mut servers) = (Env::new(seed, None, None, coverage, trace), Vec::new());
        env.mix.noise = Noise::default();
        for (machine, (settings, capacity)) in nodes.iter().enumerate() {
            env.mix.store.settings[machine] = *settings;
            env.mix.store.capacities.get_or_insert_default()[machine] = *capacity;
            let disk = empty_disk(&mut env, NodeId([1; 16]), 0);
            servers.push(Server::start(&mut env, machine, disk));
        }
        Single {
            env,
            servers,
            has_link: true,
        }
    }

    /// The engine of a node.
    pub fn node(&self, machine: usize) -> &Node {
        &self.servers[machine].node
    }

    /// The store of a node.
    pub fn store(&self, machine: usize) -> &Store {
        &self.servers[machine].workers.store
    }

    /// Whether a node has removed a file that is still live in its own log.
    pub fn lacks_live_file(&self, machine: usize) -> bool {
        let Server { node, disk, .. } = &self.servers[machine];
        let mut written = node
            .catalog()
            .listed()
            .filter(|file| file.id.seal <= node.catalog().indexed());
        written.any(|file| disk.bytes(Dir::Results, &file.id.name()).is_none())
    }

    /// Runs a command on the primary, and returns its RESP reply once that may leave.
    pub fn call(&mut self, line: &str) -> String {
        let (words, mut session) = (
            Vec::from_iter(line.split(' ').map(str::as_bytes)),
            Session::default(),
        );
        let began = self.env.now;
        loop {
            self.wait_until("the primary takes commands", |single| {
                !single.node(0).is_replica() && !single.servers[0].workers.blocks_clients
            });
            assert!(self.env.now < began + WAIT_MS_MAX, "a command waits for ever");
            let (
                Server {
                    node, log, workers, ..
                },
                mut out,
            ) = (&mut self.servers[0], Vec::new());
            let request = Request::resolve(Args::from(&words[..]), self.env.wall_time(0))
                .expect("the command is valid");
            self.env.wake_in(Actor::Machine(0), 1, 1);
            match node.execute(&mut session, request, log, &mut NoHost, &mut out) {
                Ok(lsn) => {
                    self.wait_until("the log is synced", |single| single.node(0).synced() >= lsn);
                    return String::from_utf8_lossy(&out).into_owned();
                }
                Err(Retry::Later) => workers.blocks_clients = true,
                Err(Retry::LoadFirst) => session.loads.read_all(|read, budget| {
                    read_reporting(&mut workers.store, &workers.index, read, budget)
                }),
            }
        }
    }

    /// Lets time pass.
    pub fn idle(&mut self, time_ms: u64) {
        let until = self.env.wake_in(Actor::Machine(0), time_ms, time_ms);
        while self.env.now < until {
            self.step();
        }
    }

    /// Starts a node again after a power loss.
    pub fn lose_power(&mut self, machine: usize) {
        self.env
            .note(format_args!("FAULT PowerLoss on machine {machine}"));
        let disk = self.servers[machine].disk.clone();
        disk.power_loss_seeded(self.env.rng.next());
        self.servers[machine] = Server::start(&mut self.env, machine, disk);
    }

    /// Waits until each node has the whole log, free space, and no dead file. Then compares its state with its log.
    pub fn settle(&mut self) {
        let check = |single: &Self| {
            single.servers.iter().try_for_each(
                |Server {
                     node, log, workers, ..
                 }| {
                    files_settle::in_node(node, &workers.store, &log.storage)?;
                    (node.synced() == single.node(0).appended())
                        .then_some(())
                        .ok_or_else(|| "a node lacks records".to_owned())
                },
            )
        };
        // A replica's two snapshots each need a new record, and an idle primary appends one a minute.
        let deadline = self.env.now + 130_000;
        while let Err(reason) = check(self) {
            assert!(self.env.now < deadline, "the files do not settle: {reason}");
            self.idle(TIMER_MS + 1);
        }
        for Server {
            node, log, workers, ..
        } in &self.servers
        {
            assert_eq!(
                state_equals_replay::check(&self.env, node, &workers.index, &log.bytes),
                Ok(())
            );
        }
    }

    /// Lets time pass until the event.
    pub fn wait_until(&mut self, event: &str, has_happened: impl Fn(&Self) -> bool) {
        let deadline = self.env.now + WAIT_MS_MAX;
        while !has_happened(self) {
            assert!(self.env.now < deadline, "timed out waiting until {event}");
            self.step();
        }
    }

    fn step(&mut self) {
        let env = &mut self.env;
        env.wake_at(Actor::Machine(0), (env.now + 1).next_multiple_of(TIMER_MS));
        env.advance();
        let (time, has_replica) = (env.wall_time(0), self.servers.len() > 1);
        let Server { node, log, .. } = &mut self.servers[0];
        if node.is_replica() {
            let number = node.epoch().number + 1;
            node.promote(
                Epoch {
                    number,
                    nonce: number,
                },
                NodeId([1; 16]),
                None,
                time,
                log,
            );
        }
        if let [
            primary,
            Server {
                node, log, workers, ..
            },
        ] = &mut self.servers[..]
            && self.has_link
            && !workers.store.stops_reading()
        {
            // A real inbox is small too, compared with the disk.
            let mut records = scan::records(&primary.log.synced_bytes()[log.bytes.len()..]).take(4);
            while records
                .next()
                .is_some_and(|(_, raw)| node.replicate(&raw, log).is_ok())
            {}
        }
        for (machine, server) in self.servers.iter_mut().enumerate() {
            let knows_time = machine == 0 || self.has_link;
            let inputs = Inputs {
                now: env.boot_time(),
                time: if knows_time { time } else { server.node.log_time() },
                settings: env.mix.store.settings[machine],
                committed: Lsn::MAX,
                has_primary: machine > 0 && self.has_link,
                has_replicas: machine == 0 && has_replica,
                ..Inputs::default()
            };
            server.step(env, &inputs);
        }
        assert_eq!(no_doubt_without_damage::check(env), Ok(()));
    }
}
