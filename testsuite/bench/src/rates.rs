//! Measures throughput, latency, CPU time and log bytes for each phase on both servers.
//!
//! ```text
//!   round ─▶ fresh pair of servers ─▶ connections × depth ─▶ phase ─▶ one server, then the other
//! ```
//!
//! The speed of a shared machine can change by half within a minute. The servers therefore alternate within seconds,
//! and their order changes each round. The report uses the median of the per-round ratios.

use std::time::Duration;

use idem_harness::process::Client;

use super::convert::to_f64;
use super::failure::Failure;
use super::load::{Connections, Measurement, Numbers, Plan, Shape, Stop};
use super::options::Options;
use super::pin::Cpu;
use super::server::{Server, System, Testbed, info};
use super::wire::Phase;
use super::{pin, selfcheck};

/// One phase on one server in one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    /// Round, from 0.
    pub round: usize,
    /// Connections and pipeline depth.
    pub shape: Shape,
    /// The phase measured.
    pub phase: Phase,
    /// The server measured.
    pub system: System,
    /// Operations done.
    pub operations: u64,
    /// Operations per second.
    pub rate: f64,
    /// p50, p99, p99.9 and maximum.
    pub latency_ns: [u64; 4],
    /// CPU time of the server.
    pub cpu: Cpu,
    /// Bytes that the log grew by.
    pub logged_bytes: f64,
    /// The generator's CPU time, as a fraction of the phase's duration.
    pub generator_share: f64,
    /// The CPU time of other processes, as a fraction of all cores.
    pub background_share: f64,
}

/// Measures one round of the selected phases.
pub(crate) fn round(
    testbed: &Testbed,
    options: &Options,
    round: usize,
    runs: &mut Vec<Run>,
) -> Result<(), Failure> {
    let mut pair = Vec::new();
    for system in System::order_in_round(round) {
        let dir = testbed.root.join(format!("{}-{round}", system.word()));
        pair.push(Subject::new(Server::start(testbed, system, &dir)?));
    }
    for subject in &mut pair {
        if options.wait_for_idle {
            subject.server.wait_for_idle()?;
        }
        selfcheck::check(&subject.server)?;
        subject.warm_up(options)?;
    }
    for shape in Shape::ALL {
        if !options.only.shape(shape) {
            continue;
        }
        for subject in &mut pair {
            subject.next_key_range();
        }
        for phase in Phase::WORKLOAD {
            if !options.only.phase(phase) {
                continue;
            }
            for subject in &mut pair {
                let run = subject.run(options, round, shape, phase)?;
                eprintln!(
                    "round {}: {:>2}×{:<2} {:<8} {:<5} {:>9.0}/s, other processes {:.0} %",
                    round + 1,
                    shape.connections,
                    shape.depth,
                    phase.word(),
                    run.system.word(),
                    run.rate,
                    100.0 * run.background_share
                );
                runs.push(run);
            }
        }
    }
    for subject in pair {
        subject.server.kill_and_remove()?;
    }
    Ok(())
}

/// A server, and the range of operations that it stores.
struct Subject {
    server: Server,
    /// The first operation number of the current shape.
    first: u64,
    /// How many operations from `first` on are begun, and how many completed.
    begun: u64,
    completed: u64,
}

impl Subject {
    fn new(server: Server) -> Subject {
        Subject {
            server,
            first: 0,
            begun: 0,
            completed: 0,
        }
    }

    /// Switches to unused operation numbers.
    fn next_key_range(&mut self) {
        self.first += self.begun;
        (self.begun, self.completed) = (0, 0);
    }

    /// Takes the first page faults and table growth out of the measurement.
    fn warm_up(&mut self, options: &Options) -> Result<(), Failure> {
        let measured = self.measure(
            Shape::new(50, 4),
            Phase::Begin,
            Stop::After(options.phase_time / 4, options.phase_operations),
        )?;
        self.begun += measured.operations;
        Ok(())
    }

    fn run(&mut self, options: &Options, round: usize, shape: Shape, phase: Phase) -> Result<Run, Failure> {
        let operations_max = match phase {
            Phase::Complete => self.begun.min(options.phase_operations),
            Phase::Begin | Phase::Probe | Phase::Replay | Phase::Ping => options.phase_operations,
        };
        let mut client = self.server.client()?;
        let system = self.server.system();
        let logged = logged_bytes(&mut client, system)?;
        let machine = pin::MachineCpu::now()?;
        let cpu = self.server.cpu()?;
        let measured = self.measure(shape, phase, Stop::After(options.phase_time, operations_max))?;
        let cpu = self.server.cpu()?.since(cpu);
        let ours = cpu.user + cpu.system + measured.generator;
        let background_share = pin::MachineCpu::now()?.busy_share_since(machine, ours);
        let logged_bytes = logged_bytes(&mut client, system)? - logged;
        match phase {
            Phase::Begin => self.begun += measured.operations,
            Phase::Complete => self.completed += measured.operations,
            Phase::Probe | Phase::Replay | Phase::Ping => {}
        }
        let seconds = measured.elapsed.max(Duration::from_nanos(1)).as_secs_f64();
        // A quantile is the upper bound of its bucket, which can exceed the maximum.
        let max = measured.latency.max();
        let at = |quantile| measured.latency.value_at_quantile(quantile).min(max);
        Ok(Run {
            round,
            shape,
            phase,
            system,
            operations: measured.operations,
            rate: to_f64(measured.operations) / seconds,
            latency_ns: [at(0.5), at(0.99), at(0.999), max],
            cpu,
            logged_bytes,
            generator_share: measured.generator.as_secs_f64() / seconds,
            background_share,
        })
    }

    fn measure(&self, shape: Shape, phase: Phase, stop: Stop<'_>) -> Result<Measurement, Failure> {
        let cycle = |count: u64| {
            let first = self.first;
            match count {
                0 => Err(Failure::new(format!(
                    "{} has no operations to work on",
                    phase.word()
                ))),
                count => Ok(Numbers::Cycle { first, count }),
            }
        };
        let numbers = match phase {
            Phase::Begin => Numbers::From(self.first + self.begun),
            Phase::Probe => cycle(self.begun)?,
            Phase::Complete => Numbers::From(self.first),
            Phase::Replay => cycle(self.completed)?,
            Phase::Ping => Numbers::From(0),
        };
        let (address, dialect) = (self.server.address(), self.server.dialect());
        let mut connections = Connections::open(address, dialect, shape.connections)?;
        connections.run(&Plan {
            phase,
            depth: shape.depth,
            numbers,
            stop,
        })
    }
}

/// The bytes that a server has logged since its start.
///
/// idemd preallocates its segments, so this estimates the size from INFO. The lsn counts record bytes, and each group
/// adds a 32-byte header and on average 4 bytes of padding. The error is below one percent. The part `insert` measures
/// exact sizes.
fn logged_bytes(client: &mut Client, system: System) -> Result<f64, Failure> {
    if system == System::Redis {
        return info(client, "aof_current_size");
    }
    let records = info(client, "rdb_changes_since_last_save")?;
    let groups = records / info(client, "wal_group_size_avg")?.max(1.0);
    Ok(info(client, "wal_lsn")? + groups * 36.0)
}
