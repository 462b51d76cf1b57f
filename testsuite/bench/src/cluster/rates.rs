//! Throughput and latency with each kind of redundancy. The set-ups alternate within seconds.

use std::time::Duration;

use idem_protocol::resp::value::Value;

use super::nodes::{Nodes, node_options};
use crate::convert::to_f64;
use crate::failure::Failure;
use crate::load::{Connections, Measurement, Numbers, Plan, Shape, Stop};
use crate::million::rate;
use crate::options::Options;
use crate::pin::on_server_core;
use crate::replication::wait_until_durable;
use crate::server::{Server, System, Testbed};
use crate::wire::Phase;

/// The measured shapes.
pub(crate) const SHAPES: [Shape; 3] = [Shape::new(1, 1), Shape::new(50, 1), Shape::new(50, 16)];

/// The removal of a slow member would improve the result, and a failover would end the run.
pub(super) const LONG_TIMEOUTS: [(&str, &str); 3] = [
    ("member-timeout-ms", "20000"),
    ("failover-timeout-ms", "40000"),
    ("member-lag-ms", "0"),
];

/// The completed records that the phase `replay` cycles through.
const REPLAY_KEYS: u64 = 20_000;

/// The log that a pass has to read at least, so that it lasts for a whole phase.
const SCRUBBED_MIB: u64 = 128;

/// A kind of redundancy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setup {
    /// idemd alone.
    OneNode,
    /// idemd alone, during a scrub pass.
    Scrubbing,
    /// idemd with a replica that replies do not wait for.
    AsyncReplica,
    /// Three idemd members.
    Cluster,
    /// Redis with a replica, and `WAIT 1` after each batch.
    RedisWait,
}

impl Setup {
    /// All set-ups.
    pub(crate) const ALL: [Setup; 5] = [
        Setup::OneNode,
        Setup::Scrubbing,
        Setup::AsyncReplica,
        Setup::Cluster,
        Setup::RedisWait,
    ];

    /// The name in tables.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Setup::OneNode => "idemd, one node",
            Setup::Scrubbing => "idemd, one node, scrubbing",
            Setup::AsyncReplica => "idemd, asynchronous replica",
            Setup::Cluster => "idemd, cluster of three",
            Setup::RedisWait => "Redis, replica and WAIT 1",
        }
    }
}

/// One phase on one set-up in one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rate {
    /// The servers.
    pub setup: Setup,
    /// `Begin` or `Replay`.
    pub phase: Phase,
    /// Connections and pipeline depth.
    pub shape: Shape,
    /// Operations per second.
    pub per_second: f64,
    /// The median latency.
    pub p50_usec: f64,
    /// The p99 of the latency.
    pub p99_usec: f64,
}

/// The rate of `setup` divided by that of one node, for each round.
pub(crate) fn ratios(rates: &[Rate], phase: Phase, shape: Shape, setup: Setup) -> impl Iterator<Item = f64> {
    let rounds = |setup| {
        rates
            .iter()
            .filter(move |rate| (rate.phase, rate.shape, rate.setup) == (phase, shape, setup))
    };
    rounds(setup)
        .zip(rounds(Setup::OneNode))
        .map(|(rate, alone)| rate.per_second / alone.per_second)
}

/// Measures one round.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Vec<Rate>, Failure> {
    let mut subjects = Vec::new();
    for setup in Setup::ALL {
        subjects.push(Subject::prepare(setup, start(testbed, options, setup)?, options)?);
    }
    subjects.rotate_left(round % Setup::ALL.len());
    let mut rates = Vec::new();
    for shape in SHAPES.into_iter().filter(|shape| options.only.shape(*shape)) {
        for phase in [Phase::Begin, Phase::Replay] {
            for subject in &mut subjects {
                if phase == Phase::Begin
                    || matches!(subject.setup, Setup::OneNode | Setup::Scrubbing | Setup::Cluster)
                {
                    let rate = subject.measure(options, shape, phase)?;
                    eprintln!(
                        "round {}: {:>2}×{:<2} {:<6} {:>9.0}/s {}",
                        round + 1,
                        shape.connections,
                        shape.depth,
                        phase.word(),
                        rate.per_second,
                        rate.setup.label()
                    );
                    rates.push(rate);
                }
            }
        }
    }
    subjects
        .into_iter()
        .flat_map(|subject| subject.servers)
        .try_for_each(Server::kill_and_remove)?;
    Ok(rates)
}

/// Returns the servers of a set-up, the primary first.
fn start(testbed: &Testbed, options: &Options, setup: Setup) -> Result<Vec<Server>, Failure> {
    let (dir, node) = (
        testbed.root.join(format!("{setup:?}")),
        node_options(testbed, options),
    );
    let start_primary = || on_server_core(testbed.cores, || Server::start_with(&dir, &node));
    Ok(match setup {
        Setup::OneNode => vec![start_primary()?],
        Setup::Scrubbing => {
            let server = start_primary()?;
            let (mut client, value) = (server.client()?, vec![0; 1 << 20]);
            for _ in 0..SCRUBBED_MIB.min(options.phase_operations / 100) {
                client
                    .call(&[b"SET", b"ballast", &value])
                    .map_err(|error| Failure::new(error.to_string()))?;
            }
            vec![server]
        }
        Setup::AsyncReplica => {
            let primary = start_primary()?;
            let replica = node.option("replicaof", primary.address().to_string());
            vec![
                primary,
                Server::start_with(&dir.with_extension("replica"), &replica)?,
            ]
        }
        Setup::Cluster => {
            let nodes = Nodes::start(testbed, node, &LONG_TIMEOUTS)?;
            nodes.wait_for_members()?;
            nodes.servers
        }
        Setup::RedisWait => {
            let primary = Server::start(testbed, System::Redis, &dir)?;
            let replica = primary.start_replica(testbed, primary.address())?;
            vec![primary, replica]
        }
    })
}

struct Subject {
    setup: Setup,
    servers: Vec<Server>,
    /// The operations below these numbers are begun, and completed.
    begun: u64,
    completed: u64,
}

impl Subject {
    /// Stores the records for `replay`, which also warms the servers up.
    fn prepare(setup: Setup, servers: Vec<Server>, options: &Options) -> Result<Subject, Failure> {
        let keys = REPLAY_KEYS.min(options.phase_operations);
        let subject = Subject {
            setup,
            servers,
            begun: keys,
            completed: keys,
        };
        subject.settle(options)?;
        for phase in [Phase::Begin, Phase::Complete] {
            subject.run(
                Shape::new(50, 16),
                phase,
                Numbers::From(0),
                Stop::After(Duration::MAX, keys),
            )?;
        }
        subject.settle(options)?;
        Ok(subject)
    }

    fn measure(&mut self, options: &Options, shape: Shape, phase: Phase) -> Result<Rate, Failure> {
        let numbers = match phase {
            Phase::Replay => Numbers::Cycle {
                first: 0,
                count: self.completed,
            },
            _ => Numbers::From(self.begun),
        };
        self.set_scrub_interval("1")?;
        let measured = self.run(
            shape,
            phase,
            numbers,
            Stop::After(options.phase_time, options.phase_operations),
        )?;
        self.set_scrub_interval("0")?;
        if phase == Phase::Begin {
            self.begun += measured.operations;
            self.settle(options)?;
        }
        let usec = |quantile| to_f64(measured.latency.value_at_quantile(quantile)) / 1e3;
        Ok(Rate {
            setup: self.setup,
            phase,
            shape,
            per_second: rate(&measured),
            p50_usec: usec(0.5),
            p99_usec: usec(0.99),
        })
    }

    /// A pass outside the server's own phases would slow down the other set-ups.
    fn set_scrub_interval(&self, seconds: &str) -> Result<(), Failure> {
        if self.setup == Setup::Scrubbing {
            let command: [&[u8]; 4] = [b"CONFIG", b"SET", b"scrub-interval-seconds", seconds.as_bytes()];
            self.servers[0]
                .client()?
                .call(&command)
                .map_err(|error| Failure::new(error.to_string()))?;
        }
        Ok(())
    }

    fn run(
        &self,
        shape: Shape,
        phase: Phase,
        numbers: Numbers,
        stop: Stop<'_>,
    ) -> Result<Measurement, Failure> {
        let primary = &self.servers[0];
        let mut connections = Connections::open(primary.address(), primary.dialect(), shape.connections)?;
        if self.setup == Setup::RedisWait {
            connections.wait_for_replica();
        }
        connections.run(&Plan {
            phase,
            depth: shape.depth,
            numbers,
            stop,
        })
    }

    /// Waits for a lagging replica and for background work. Both would slow down the next set-up.
    fn settle(&self, options: &Options) -> Result<(), Failure> {
        if let [primary, replica, ..] = &self.servers[..] {
            match primary.system() {
                System::Idemd => wait_until_durable(primary, replica)?,
                System::Redis => wait_for_redis_replica(primary)?,
            }
        }
        if options.wait_for_idle {
            self.servers.iter().try_for_each(Server::wait_for_idle)?;
        }
        Ok(())
    }
}

fn wait_for_redis_replica(primary: &Server) -> Result<(), Failure> {
    let mut client = primary.client()?;
    let reply = client
        .call(&[b"INCR", b"marker"])
        .and_then(|_| client.call(&[b"WAIT", b"1", b"0"]));
    match reply {
        Ok(Value::Int(1..)) => Ok(()),
        _ => Err(Failure::new(format!("WAIT was answered with {reply:?}"))),
    }
}
