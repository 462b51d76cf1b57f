//! The part `replicated`: the price of two synchronous replicas, for idemd and for PostgreSQL.
//!
//! An operation is BEGIN and COMPLETE, as in the part `capacity`. idemd runs with its default options.
//! Only one set-up exists at a time, so its background work cannot slow down another set-up.
//! A run fails if the register changes, or if a standby has left the quorum.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use hdrhistogram::Histogram;
use idem_harness::process::IdemdOptions;
use idem_harness::process::kill::Process;

use super::nodes::{Nodes, node_options, poll};
use super::rates::LONG_TIMEOUTS;
use crate::convert::{to_f64, to_u64};
use crate::failure::Failure;
use crate::load::{Connections, Numbers, Plan, Shape, Stop, latency_histogram};
use crate::million::rate;
use crate::options::Options;
use crate::pin::{context_switches, cpu_with_children, on_server_core};
use crate::postgres::{FILL, Postgres};
use crate::server::{Server, Testbed, info_text, kill_with_parent};
use crate::wire::Phase;

/// The light load runs first, because it leaves little background work.
pub(crate) const CONNECTIONS: [usize; 2] = [1, 50];

/// A run lasts this many phases, because the kernel reports CPU time in units of 10 ms.
const PHASES: u32 = 3;

/// A system, alone or with two replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Setup {
    /// PostgreSQL or idemd.
    pub is_postgres: bool,
    /// Three nodes or one.
    pub is_replicated: bool,
}

impl Setup {
    /// All set-ups. The two sides of a ratio are neighbours.
    pub(crate) fn all() -> [Setup; 4] {
        [(false, false), (false, true), (true, false), (true, true)].map(|(is_postgres, is_replicated)| {
            Setup {
                is_postgres,
                is_replicated,
            }
        })
    }

    /// The name in tables.
    pub(crate) fn label(self) -> &'static str {
        match (self.is_postgres, self.is_replicated) {
            (false, false) => "idemd, one node",
            (false, true) => "idemd, cluster of three",
            (true, false) => "PostgreSQL, one node",
            (true, true) => "PostgreSQL, ANY 1 of two standbys",
        }
    }
}

/// One run on one set-up in one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    /// The servers.
    pub setup: Setup,
    /// One of [`CONNECTIONS`].
    pub connections: usize,
    /// Operations per second.
    pub per_second: f64,
    /// The p99 of a whole operation.
    pub p99_usec: f64,
    /// The primary's CPU time per operation. For PostgreSQL, it includes the start of each connection's process.
    pub cpu_usec: f64,
    /// The mean CPU time of an idemd replica per operation.
    pub replica_cpu_usec: Option<f64>,
    /// The context switches of idemd's primary per operation.
    pub switches: Option<f64>,
}

impl Cost {
    fn new(
        setup: Setup,
        connections: usize,
        per_second: f64,
        latency: &Histogram<u64>,
        cpu: Duration,
    ) -> Cost {
        Cost {
            setup,
            connections,
            per_second,
            p99_usec: to_f64(latency.value_at_quantile(0.99)) / 1e3,
            cpu_usec: usec_each(cpu, latency.len()),
            replica_cpu_usec: None,
            switches: None,
        }
    }
}

/// Measures one round. Every second round reverses the order of the set-ups.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Vec<Cost>, Failure> {
    let (mut setups, mut costs, postgres) = (Setup::all(), Vec::new(), Postgres::find(testbed));
    if round % 2 == 1 {
        setups.reverse();
    }
    for setup in setups {
        let measured = match (setup.is_postgres, &postgres) {
            (false, _) => measure_idemd(testbed, options, setup)?,
            (true, Some(postgres)) => measure_postgres(postgres, options, setup)?,
            (true, None) => continue,
        };
        for cost in measured {
            eprintln!(
                "round {}: {:>2}×1 {:>7.0}/s {:>6.1} µs of CPU, {}",
                round + 1,
                cost.connections,
                cost.per_second,
                cost.cpu_usec,
                setup.label()
            );
            costs.push(cost);
        }
    }
    Ok(costs)
}

fn selected(options: &Options) -> impl Iterator<Item = usize> {
    CONNECTIONS
        .into_iter()
        .filter(|count| options.only.shape(Shape::new(*count, 1)))
}

fn usec_each(time: Duration, operations: u64) -> f64 {
    time.as_secs_f64() * 1e6 / to_f64(operations)
}

/// Returns the servers, the primary first.
pub(super) fn start_idemd(
    testbed: &Testbed,
    options: &Options,
    setup: Setup,
) -> Result<Vec<Server>, Failure> {
    let (node, extra): (_, &[_]) = if options.wait_for_idle {
        (
            IdemdOptions::for_binary(&testbed.idemd).through(kill_with_parent()),
            &[],
        )
    } else {
        // A quick run must pass on a busy machine.
        (node_options(testbed, options), &LONG_TIMEOUTS)
    };
    if !setup.is_replicated {
        let start = || Server::start_with(&testbed.root.join("idemd-alone"), &node);
        return Ok(vec![on_server_core(testbed.cores, start)?]);
    }
    let nodes = Nodes::start(testbed, node, extra)?;
    nodes.wait_for_members()?;
    if options.wait_for_idle {
        nodes.servers.iter().try_for_each(Server::wait_for_idle)?;
    }
    // Filling the spare segments may have cost a node its membership.
    nodes.wait_for_members()?;
    Ok(nodes.servers)
}

/// The register's version. Fails unless `primary` is the primary of three members.
pub(super) fn register_version(primary: &Server) -> Result<String, Failure> {
    let mut client = primary.client()?;
    let version = info_text(&mut client, "cluster_version")?;
    for (name, expected) in [("role", "master"), ("cluster_members", "3")] {
        let found = info_text(&mut client, name)?;
        if found != expected {
            return Err(Failure::new(format!(
                "the run is invalid: the first node has {name}:{found}; repeat it on an idle machine"
            )));
        }
    }
    Ok(version)
}

fn measure_idemd(testbed: &Testbed, options: &Options, setup: Setup) -> Result<Vec<Cost>, Failure> {
    let servers = start_idemd(testbed, options, setup)?;
    let (primary, mut costs, mut done) = (&servers[0], Vec::new(), 0);
    let version = || setup.is_replicated.then(|| register_version(primary)).transpose();
    let cpu = |servers: &[Server]| -> Result<Duration, Failure> {
        servers
            .iter()
            .map(|server| server.cpu().map(|cpu| cpu.user + cpu.system))
            .sum()
    };
    for count in selected(options) {
        if options.wait_for_idle {
            servers.iter().try_for_each(Server::wait_for_idle)?;
        }
        let mut connections = Connections::open(primary.address(), primary.dialect(), count)?;
        connections.set_result_bytes(options.result_bytes);
        connections.complete_each_begin();
        connections.join_latencies();
        let (first_version, switches) = (version()?, context_switches(primary.pid())?);
        let (own, replicas) = (cpu(&servers[..1])?, cpu(&servers[1..])?);
        let measured = connections.run(&Plan {
            phase: Phase::Begin,
            depth: 1,
            numbers: Numbers::From(done),
            stop: Stop::After(PHASES * options.phase_time, options.phase_operations),
        })?;
        let (own, replicas) = (cpu(&servers[..1])? - own, cpu(&servers[1..])? - replicas);
        let switches = context_switches(primary.pid())?.saturating_sub(switches);
        if version()? != first_version {
            return Err(Failure::new(
                "the run is invalid: the cluster's register changed; repeat it on an idle machine",
            ));
        }
        done += measured.operations;
        costs.push(Cost {
            replica_cpu_usec: setup
                .is_replicated
                .then(|| usec_each(replicas / 2, measured.operations)),
            switches: Some(to_f64(switches) / to_f64(measured.operations)),
            ..Cost::new(setup, count, rate(&measured), &measured.latency, own)
        });
    }
    servers.into_iter().try_for_each(Server::kill_and_remove)?;
    Ok(costs)
}

/// The synchronous standbys of a PostgreSQL server.
#[derive(Default)]
pub(super) struct Standbys(Vec<(Process, Postgres)>);

impl Standbys {
    /// Starts two standbys, and makes `primary` wait for one of them.
    pub(super) fn start(primary: &Postgres) -> Result<Standbys, Failure> {
        let mut standbys = Standbys::default();
        for name in ["standby_1", "standby_2"] {
            let standby = primary.copy(name)?;
            standbys.0.push((standby.start()?, standby));
        }
        primary.sql("ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'")?;
        primary.sql("SELECT pg_reload_conf()")?;
        poll("two standbys", || standbys.check(primary).ok())?;
        Ok(standbys)
    }

    /// Fails unless all standbys are in the quorum.
    pub(super) fn check(&self, primary: &Postgres) -> Result<(), Failure> {
        let quorum = "pg_stat_replication WHERE state = 'streaming' AND sync_state = 'quorum'";
        if has_rows(primary, quorum, self.0.len()) {
            return Ok(());
        }
        Err(Failure::new(
            "the run is invalid: PostgreSQL lost a standby; repeat it on an idle machine",
        ))
    }

    pub(super) fn remove(self) -> Result<(), Failure> {
        self.0
            .iter()
            .try_for_each(|(process, standby)| standby.remove(process))
    }
}

fn has_rows(postgres: &Postgres, rows: &str, count: usize) -> bool {
    postgres
        .sql(&format!("SELECT count(*) FROM {rows}"))
        .is_ok_and(|text| text == count.to_string())
}

fn measure_postgres(postgres: &Postgres, options: &Options, setup: Setup) -> Result<Vec<Cost>, Failure> {
    let server = postgres.create()?;
    let standbys = if setup.is_replicated {
        Standbys::start(postgres)?
    } else {
        Standbys::default()
    };
    let (mut costs, mut done) = (Vec::new(), 0);
    let logs = postgres.dir.with_extension("latencies");
    for count in selected(options) {
        fs::create_dir(&logs).map_err(Failure::io(logs.display()))?;
        let flags = [
            match options.phase_operations {
                u64::MAX => format!("--time={}", (PHASES * options.phase_time).as_secs().max(1)),
                operations => format!("--transactions={}", operations.div_ceil(to_u64(count))),
            },
            format!("--define=step={done}"),
            "--log".to_owned(),
            format!("--log-prefix={}/log", logs.display()),
        ];
        let before = cpu_with_children(server.pid())?;
        let per_second = postgres.pgbench(FILL, to_u64(count), options, &flags)?;
        poll("the end of pgbench's connections", || {
            has_rows(postgres, "pg_stat_activity WHERE application_name = 'pgbench'", 0).then_some(())
        })?;
        let cpu = cpu_with_children(server.pid())?.saturating_sub(before);
        standbys.check(postgres)?;
        let latency = take_latencies(&logs).map_err(Failure::io(logs.display()))?;
        done += latency.len();
        costs.push(Cost::new(setup, count, per_second, &latency, cpu));
    }
    standbys.remove()?;
    postgres.remove(&server)?;
    Ok(costs)
}

/// Reads and removes pgbench's logs. The third field of a line is a latency in microseconds.
pub(super) fn take_latencies(logs: &Path) -> io::Result<Histogram<u64>> {
    let mut latency = latency_histogram();
    for entry in fs::read_dir(logs)? {
        for line in fs::read_to_string(entry?.path())?.lines() {
            let usec: u64 = line
                .split(' ')
                .nth(2)
                .unwrap_or_default()
                .parse()
                .map_err(io::Error::other)?;
            latency.saturating_record(usec * 1000);
        }
    }
    fs::remove_dir_all(logs)?;
    Ok(latency)
}
