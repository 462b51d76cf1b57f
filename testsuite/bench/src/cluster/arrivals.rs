//! The part `arrivals`: the latency of an operation at a fixed arrival rate, on three nodes of idemd and of PostgreSQL.
//!
//! A closed loop stops sending during a stall, and thus hides it. Here, operations arrive at random times whatever the
//! server does, and their latency includes the wait for a free connection. `pgbench --rate` measures in the same way.

use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{fs, thread};

use hdrhistogram::Histogram;
use idem_harness::nodes::text;
use idem_harness::process::Client;
use idem_harness::rng::Rng;

use super::replicated::{Setup, Standbys, register_version, start_idemd, take_latencies};
use crate::convert::to_f64;
use crate::failure::Failure;
use crate::load::latency_histogram;
use crate::options::Options;
use crate::postgres::{FILL, Postgres};
use crate::server::{Server, Testbed, info};

const PER_SECOND: u64 = 1000;
const CONNECTIONS: u64 = 50;
/// A run lasts this many phases: ten minutes by default.
const PHASES: u32 = 600;
/// With the default options, ten minutes would have three Seals, no merge and no scrub.
const MORE_MAINTENANCE: &str = "CONFIG SET snapshot-wal-bytes 64mb scrub-interval-seconds 60";

/// One round. The latencies are in nanoseconds.
#[derive(Clone, Debug)]
pub(crate) struct Arrivals {
    /// A cluster of three.
    pub idemd: Histogram<u64>,
    /// A primary that waits for one of two standbys, if PostgreSQL is installed.
    pub postgres: Option<Histogram<u64>>,
}

/// Measures one round. Every second round begins with PostgreSQL.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Arrivals, Failure> {
    let is_quick = !options.wait_for_idle;
    let duration = if is_quick {
        Duration::from_secs(1)
    } else {
        PHASES * options.phase_time
    };
    let idemd = || measure_idemd(testbed, options, duration);
    let postgres = || {
        Postgres::find(testbed)
            .map(|postgres| measure_postgres(&postgres, options, duration))
            .transpose()
    };
    // The fields are evaluated in the order in which they are written.
    Ok(match round % 2 {
        0 => Arrivals {
            idemd: idemd()?,
            postgres: postgres()?,
        },
        _ => Arrivals {
            postgres: postgres()?,
            idemd: idemd()?,
        },
    })
}

/// A Poisson process.
struct Schedule {
    rng: Rng,
    number: u64,
    at: Instant,
    end: Instant,
}

impl Schedule {
    /// The number and the arrival time of the next operation.
    fn next_arrival(&mut self) -> Option<(u64, Instant)> {
        const STEPS: u64 = 1 << 32;
        let uniform = to_f64(self.rng.below(STEPS) + 1) / to_f64(STEPS);
        self.at += Duration::from_secs_f64(uniform.ln().abs() / to_f64(PER_SECOND));
        self.number += 1;
        (self.at < self.end).then_some((self.number, self.at))
    }
}

fn measure_idemd(
    testbed: &Testbed,
    options: &Options,
    duration: Duration,
) -> Result<Histogram<u64>, Failure> {
    let servers = start_idemd(
        testbed,
        options,
        Setup {
            is_postgres: false,
            is_replicated: true,
        },
    )?;
    for server in &servers {
        expect(&mut server.client()?, MORE_MAINTENANCE, "OK")?;
    }
    let primary = &servers[0];
    let version = register_version(primary)?;
    let clients: Vec<Client> = (0..CONNECTIONS)
        .map(|_| primary.client())
        .collect::<Result<_, _>>()?;
    let began = Instant::now();
    let schedule = Mutex::new(Schedule {
        rng: Rng::new(1),
        number: 0,
        at: began,
        end: began + duration,
    });
    let latency = thread::scope(|scope| {
        let spawn = |client| scope.spawn(|| call(client, &schedule, options.result_bytes));
        let mut all = latency_histogram();
        for caller in Vec::from_iter(clients.into_iter().map(spawn)) {
            all += caller.join().expect("a caller does not panic")?;
        }
        Ok::<_, Failure>(all)
    })?;
    if register_version(primary)? != version {
        return Err(Failure::new(
            "the run is invalid: the cluster's register changed; repeat it on an idle machine",
        ));
    }
    // Fewer indexes than result files show the merges.
    for name in ["result_files", "index_files", "scrub_passes"] {
        eprintln!(
            "the primary ends with {name}:{}",
            info(&mut primary.client()?, name)?
        );
    }
    servers.into_iter().try_for_each(Server::kill_and_remove)?;
    Ok(latency)
}

/// Runs the next operation of the schedule whenever this connection is free.
fn call(
    mut client: Client,
    schedule: &Mutex<Schedule>,
    result_bytes: usize,
) -> Result<Histogram<u64>, Failure> {
    let tokens = format!("{} {}", "f".repeat(64), "o".repeat(32));
    let result = "r".repeat(result_bytes);
    let next_arrival = || schedule.lock().expect("a caller does not panic").next_arrival();
    let mut latency = latency_histogram();
    while let Some((number, arrival)) = next_arrival() {
        let begin = format!("IDEM order:{number:014x} BEGIN {tokens} 86400000");
        let complete = format!("IDEM order:{number:014x} COMPLETE {tokens} {result}");
        thread::sleep(arrival.saturating_duration_since(Instant::now()));
        expect(&mut client, &begin, "[acquired]")?;
        expect(&mut client, &complete, ":1")?;
        latency.saturating_record(u64::try_from(arrival.elapsed().as_nanos()).unwrap_or(u64::MAX));
    }
    Ok(latency)
}

fn expect(client: &mut Client, command: &str, expected: &str) -> Result<(), Failure> {
    let words = Vec::from_iter(command.split(' ').map(str::as_bytes));
    match client.call(&words).map(|reply| text(&reply)) {
        Ok(reply) if reply == expected => Ok(()),
        other => Err(Failure::new(format!(
            "{command:.60}: expected {expected}, got {other:?}"
        ))),
    }
}

fn measure_postgres(
    postgres: &Postgres,
    options: &Options,
    duration: Duration,
) -> Result<Histogram<u64>, Failure> {
    let server = postgres.create()?;
    let standbys = Standbys::start(postgres)?;
    let logs = postgres.dir.with_extension("latencies");
    fs::create_dir(&logs).map_err(Failure::io(logs.display()))?;
    // `--time` includes the time to connect. On a busy machine, a quick run could thus end without any operation.
    let limit = match options.phase_operations {
        u64::MAX => format!("--time={}", duration.as_secs().max(1)),
        operations => format!("--transactions={}", operations.div_ceil(CONNECTIONS)),
    };
    let flags = [
        format!("--rate={PER_SECOND}"),
        limit,
        "--define=step=0".to_owned(),
        "--log".to_owned(),
        format!("--log-prefix={}/log", logs.display()),
    ];
    postgres.pgbench(FILL, CONNECTIONS, options, &flags)?;
    standbys.check(postgres)?;
    standbys.remove()?;
    postgres.remove(&server)?;
    take_latencies(&logs).map_err(Failure::io(logs.display()))
}
