//! New operations at a fixed arrival rate.
//!
//! A closed loop stops sending during a stall, and thus hides it. Here, operations arrive at random times whatever the
//! server does, and their latency includes the wait for a free connection. `pgbench --rate` measures in the same way.

use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use idem_harness::nodes::text;
use idem_harness::process::Client;
use idem_harness::rng::Rng;

use crate::convert::to_f64;
use crate::failure::Failure;
use crate::load::latency_histogram;
use crate::server::Server;

pub(crate) const PER_SECOND: u64 = 1000;
pub(crate) const CONNECTIONS: u64 = 50;

/// What the callers have seen.
#[derive(Clone, Debug)]
pub(crate) struct Served {
    /// The nanoseconds from the arrival of each successful operation to the reply to its COMPLETE.
    pub latency: Histogram<u64>,
    /// The operations that got an error or a wrong reply.
    pub errors: u64,
}

/// A Poisson process.
struct Schedule {
    rng: Rng,
    number: u64,
    at: Instant,
    end: Option<Instant>,
}

impl Schedule {
    /// The number and the arrival time of the next operation.
    fn next_arrival(&mut self) -> Option<(u64, Instant)> {
        const STEPS: u64 = 1 << 32;
        let uniform = to_f64(self.rng.below(STEPS) + 1) / to_f64(STEPS);
        self.at += Duration::from_secs_f64(uniform.ln().abs() / to_f64(PER_SECOND));
        self.number += 1;
        self.end
            .is_none_or(|end| self.at < end)
            .then_some((self.number, self.at))
    }
}

/// Lets operations arrive for as long as `work` runs. Their keys differ from those of the closed loop.
pub(crate) fn beside(
    server: &Server,
    result_bytes: usize,
    work: impl FnOnce() -> Result<(), Failure>,
) -> Result<Served, Failure> {
    let clients: Vec<Client> = (0..CONNECTIONS)
        .map(|_| server.client())
        .collect::<Result<_, _>>()?;
    let schedule = Mutex::new(Schedule {
        rng: Rng::new(1),
        number: 0,
        at: Instant::now(),
        end: None,
    });
    thread::scope(|scope| {
        let spawn = |client| scope.spawn(|| call(client, &schedule, result_bytes));
        let callers = Vec::from_iter(clients.into_iter().map(spawn));
        let worked = work();
        schedule.lock().expect("a caller does not panic").end = Some(Instant::now());
        let mut all = Served {
            latency: latency_histogram(),
            errors: 0,
        };
        for caller in callers {
            let served = caller.join().expect("a caller does not panic")?;
            all.latency += served.latency;
            all.errors += served.errors;
        }
        worked.map(|()| all)
    })
}

/// Runs the next operation of the schedule whenever this connection is free. Fails if the connection is lost.
fn call(mut client: Client, schedule: &Mutex<Schedule>, result_bytes: usize) -> Result<Served, Failure> {
    let tokens = format!("{} {}", "f".repeat(64), "o".repeat(32));
    let result = "r".repeat(result_bytes);
    let next_arrival = || schedule.lock().expect("a caller does not panic").next_arrival();
    let (mut latency, mut errors) = (latency_histogram(), 0);
    while let Some((number, arrival)) = next_arrival() {
        let begin = format!("IDEM fresh:{number:014x} BEGIN {tokens} 86400000");
        let complete = format!("IDEM fresh:{number:014x} COMPLETE {tokens} {result}");
        thread::sleep(arrival.saturating_duration_since(Instant::now()));
        let mut reply = ask(&mut client, &begin)?;
        if reply == "[acquired]" {
            reply = ask(&mut client, &complete)?;
        }
        if reply == ":1" {
            latency.saturating_record(u64::try_from(arrival.elapsed().as_nanos()).unwrap_or(u64::MAX));
            continue;
        }
        if errors == 0 {
            eprintln!("operation {number} got {reply:.200}");
        }
        errors += 1;
    }
    Ok(Served { latency, errors })
}

/// Sends the words of `command`, and returns the reply as text.
pub(crate) fn ask(client: &mut Client, command: &str) -> Result<String, Failure> {
    let words = Vec::from_iter(command.split(' ').map(str::as_bytes));
    let reply = client.call(&words).map(|reply| text(&reply));
    reply.map_err(|error| Failure::new(format!("{command:.60}: {error:?}")))
}
