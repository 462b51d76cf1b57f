//! The load generator: a closed loop over several connections on one thread.
//!
//! Each connection sends `depth` requests in one write and waits for all replies before it sends more. A wrong reply
//! fails the run. Latency runs from the write of the batch to the read that completes the reply.
//!
//! The sockets are blocking, but each gets only one read after epoll reports it readable. A single connection skips
//! epoll.
//!
//! Deliberately absent: an open loop with a fixed rate. A closed loop finds the maximum throughput. Its latencies are
//! those at full load, and it does not correct for coordinated omission.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};

use super::convert::{to_f64, to_u64};
use super::failure::Failure;
use super::pin::thread_cpu;
use super::wire::{Checker, Dialect, Phase, RESULT_BYTES, Template, key_slot};

/// The run fails when no reply arrives for this long.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Longer latencies are recorded as this value.
const LATENCY_NS_MAX: u64 = 60_000_000_000;

/// A rate-limited run sleeps once it is this far ahead of its schedule. Shorter sleeps would cost too much CPU.
const LEAD_MAX: Duration = Duration::from_micros(200);

/// A request that ends each batch, and its reply. Both are empty by default.
#[derive(Clone, Copy, Default)]
struct Trailer {
    request: &'static [u8],
    reply: &'static [u8],
}

/// The concurrency of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Shape {
    /// The number of connections.
    pub connections: usize,
    /// The pipeline depth.
    pub depth: u64,
}

impl Shape {
    /// The shapes that the benchmark measures.
    pub(crate) const ALL: [Shape; 4] = [
        Shape::new(1, 1),
        Shape::new(1, 16),
        Shape::new(50, 1),
        Shape::new(50, 16),
    ];

    pub(super) const fn new(connections: usize, depth: u64) -> Shape {
        Shape { connections, depth }
    }
}

/// The operation numbers that a run uses. Each number identifies one key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Numbers {
    /// Consecutive numbers, starting with this one.
    From(u64),
    /// Cycles through a range.
    Cycle {
        /// The start of the range.
        first: u64,
        /// The length of the range; not 0.
        count: u64,
    },
    /// The numbers below this one, each once, in an order that defeats read-ahead.
    Scattered(u64),
    /// Numbers whose keys are in a range of slots. They are above those of `From(0)` if it ends before `first`.
    InSlots {
        /// The operations of earlier runs.
        first: u64,
        /// The first and the last slot; at least a sixteenth of all.
        slots: (u16, u16),
    },
}

impl Numbers {
    fn nth(self, index: u64) -> u64 {
        match self {
            Numbers::From(first) => first + index,
            Numbers::Cycle { first, count } => first + index % count,
            // The factor is a prime, so it generates all remainders.
            Numbers::Scattered(count) => index % count * 2_654_435_761 % count,
            Numbers::InSlots { first, slots } => {
                let mut block = (0..4096).map(|offset| (first + index) * 4096 + offset);
                block
                    .find(|number| (slots.0..=slots.1).contains(&key_slot(*number)))
                    .expect("the range is wide")
            }
        }
    }
}

/// When to stop sending. The generator still waits for the requests in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stop<'a> {
    /// After a duration or a number of operations, whichever comes first.
    After(Duration, u64),
    /// When another thread sets the flag.
    When(&'a AtomicBool),
}

/// The parameters of one run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan<'a> {
    /// The request and its expected reply.
    pub phase: Phase,
    /// The pipeline depth.
    pub depth: u64,
    /// The operation numbers.
    pub numbers: Numbers,
    /// When to stop.
    pub stop: Stop<'a>,
}

/// The result of one run.
#[derive(Clone, Debug)]
pub(crate) struct Measurement {
    /// The number of replies, all of them correct.
    pub operations: u64,
    /// From the first write to the last reply.
    pub elapsed: Duration,
    /// The latency of each operation, in nanoseconds.
    pub latency: Histogram<u64>,
    /// CPU time of the generator.
    pub generator: Duration,
}

/// Connections to one server.
pub(crate) struct Connections {
    all: Vec<Connection>,
    epoll: rustix::fd::OwnedFd,
    ready: Vec<epoll::Event>,
    dialect: Dialect,
    /// Operations per second.
    rate_max: Option<f64>,
    trailer: Trailer,
    result_bytes: usize,
    /// The phase that follows each batch, with the same operations.
    follow_up: Option<Phase>,
    joins_latencies: bool,
}

struct Connection {
    stream: TcpStream,
    /// The receive buffer for one batch. It has one spare byte, to detect unexpected data.
    replies: Vec<u8>,
    /// The bytes of `replies` that were received, and that were checked.
    filled: usize,
    checked: usize,
    /// The batch's index in the steps of the run.
    step: usize,
    /// The batch has the operations `first..end`, of which `next..end` are still unanswered.
    first: u64,
    next: u64,
    end: u64,
    sent: Instant,
}

impl Connection {
    fn has_all_replies(&self) -> bool {
        self.filled + 1 == self.replies.len()
    }
}

impl Connections {
    /// Selects a database on all connections.
    pub(super) fn select(&mut self, db: u8) -> Result<(), Failure> {
        for Connection { stream, .. } in &mut self.all {
            let mut reply = [0; 5];
            let sent = stream.write_all(format!("SELECT {db}\r\n").as_bytes());
            sent.and_then(|()| stream.read_exact(&mut reply))
                .map_err(Failure::io("selecting a database"))?;
            if reply != *b"+OK\r\n" {
                return Err(Failure::new("SELECT has failed"));
            }
        }
        Ok(())
    }

    /// Opens `connections` connections.
    pub(crate) fn open(
        address: SocketAddr,
        dialect: &Dialect,
        connections: usize,
    ) -> Result<Connections, Failure> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)
            .map_err(Failure::errno("creating an epoll instance"))?;
        let mut all = Vec::with_capacity(connections);
        for index in 0..connections {
            let stream = TcpStream::connect(address).map_err(Failure::io("connecting"))?;
            stream
                .set_nodelay(true)
                .and_then(|()| stream.set_read_timeout(Some(TIMEOUT)))
                .map_err(Failure::io("preparing a socket"))?;
            let data = epoll::EventData::new_u64(to_u64(index));
            epoll::add(&epoll, &stream, data, epoll::EventFlags::IN)
                .map_err(Failure::errno("watching a socket"))?;
            all.push(Connection {
                stream,
                replies: Vec::new(),
                filled: 0,
                checked: 0,
                step: 0,
                first: 0,
                next: 0,
                end: 0,
                sent: Instant::now(),
            });
        }
        Ok(Connections {
            all,
            epoll,
            ready: Vec::with_capacity(connections),
            dialect: dialect.clone(),
            rate_max: None,
            trailer: Trailer::default(),
            result_bytes: RESULT_BYTES,
            follow_up: None,
            joins_latencies: false,
        })
    }

    /// Sets the size of the results of later runs; at least 16.
    pub(crate) fn set_result_bytes(&mut self, bytes: usize) {
        self.result_bytes = bytes;
    }

    /// Follows each batch of later runs with its COMPLETEs. An operation counts once, but both latencies are recorded.
    pub(crate) fn complete_each_begin(&mut self) {
        self.follow_up = Some(Phase::Complete);
    }

    /// Records one latency for each operation of later runs, from its first request to its last reply.
    pub(super) fn join_latencies(&mut self) {
        self.joins_latencies = true;
    }

    /// Limits the average rate of later runs. Their latencies then include the generator's sleeps.
    pub(crate) fn limit_rate(&mut self, operations_per_second: f64) {
        self.rate_max = Some(operations_per_second);
    }

    /// Ends each batch of later runs with `WAIT 1 0`. The batch's operations complete with the reply to WAIT.
    pub(crate) fn wait_for_replica(&mut self) {
        self.trailer = Trailer {
            request: b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n",
            reply: b":1\r\n",
        };
    }

    /// Runs a plan.
    pub(crate) fn run(&mut self, plan: &Plan<'_>) -> Result<Measurement, Failure> {
        let mut state = RunState::new(self, plan);
        let cpu = thread_cpu();
        let begun = Instant::now();
        let mut now = begun;
        let mut busy = 0_usize;
        for connection in &mut self.all {
            if state.send(connection, now.duration_since(begun))? {
                busy += 1;
            }
        }
        while busy > 0 {
            if self.all.len() == 1 {
                self.ready.clear();
            } else {
                self.wait()?;
            }
            let one = (self.all.len() == 1).then_some(0);
            let some = self.ready.drain(..).map(|event| event.data.u64());
            for index in one.into_iter().chain(some) {
                let index = usize::try_from(index).expect("it came from a usize");
                let connection = &mut self.all[index];
                let done = state.receive(connection)?;
                now = Instant::now();
                state.record(connection, done, now)?;
                if let Some(rate) = self.rate_max {
                    let due = begun + Duration::from_secs_f64(to_f64(state.sent) / rate);
                    if due > now + LEAD_MAX {
                        std::thread::sleep(due - now);
                    }
                }
                if !connection.has_all_replies() {
                    continue;
                }
                if connection.step + 1 < state.steps.len() {
                    state.send_step(connection, connection.step + 1)?;
                } else if !state.send(connection, now.duration_since(begun))? {
                    busy -= 1;
                }
            }
        }
        Ok(Measurement {
            operations: state.answered,
            elapsed: now.duration_since(begun),
            latency: state.latency,
            generator: thread_cpu().saturating_sub(cpu),
        })
    }

    /// Fills `ready`.
    fn wait(&mut self) -> Result<(), Failure> {
        let timeout = Timespec::try_from(TIMEOUT).expect("the timeout fits a timespec");
        loop {
            match epoll::wait(&self.epoll, spare_capacity(&mut self.ready), Some(&timeout)) {
                Ok(0) => return Err(Failure::new(format!("no reply for {TIMEOUT:?}"))),
                Ok(_) => return Ok(()),
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(Failure::errno("waiting for replies")(error)),
            }
        }
    }
}

/// The state of a run in progress.
struct RunState<'a> {
    plan: &'a Plan<'a>,
    /// The requests and replies of an operation, in their order.
    steps: Vec<(Template, Checker)>,
    trailer: Trailer,
    joins_latencies: bool,
    batch: Vec<u8>,
    sent: u64,
    answered: u64,
    latency: Histogram<u64>,
}

impl<'a> RunState<'a> {
    fn new(connections: &Connections, plan: &'a Plan<'a>) -> RunState<'a> {
        let (dialect, bytes) = (&connections.dialect, connections.result_bytes);
        let step = |phase| {
            (
                Template::request(dialect, phase, bytes),
                Checker::new(phase, bytes),
            )
        };
        RunState {
            plan,
            steps: [plan.phase]
                .into_iter()
                .chain(connections.follow_up)
                .map(step)
                .collect(),
            trailer: connections.trailer,
            joins_latencies: connections.joins_latencies,
            batch: Vec::new(),
            sent: 0,
            answered: 0,
            latency: latency_histogram(),
        }
    }

    /// Sends the next batch. Returns false when the stop condition is met.
    fn send(&mut self, connection: &mut Connection, elapsed: Duration) -> Result<bool, Failure> {
        let size = match self.plan.stop {
            Stop::After(limit, _) if elapsed >= limit => 0,
            Stop::After(_, operations) => self.plan.depth.min(operations.saturating_sub(self.sent)),
            Stop::When(stop) if stop.load(Ordering::Relaxed) => 0,
            Stop::When(_) => self.plan.depth,
        };
        if size == 0 {
            return Ok(false);
        }
        (connection.first, connection.end) = (self.sent, self.sent + size);
        self.sent += size;
        self.send_step(connection, 0).map(|()| true)
    }

    fn send_step(&mut self, connection: &mut Connection, step: usize) -> Result<(), Failure> {
        (connection.step, connection.next) = (step, connection.first);
        let ((request, checker), size) = (&mut self.steps[step], connection.end - connection.first);
        self.batch.clear();
        for index in connection.next..connection.end {
            self.batch
                .extend_from_slice(request.render(self.plan.numbers.nth(index)));
        }
        self.batch.extend_from_slice(self.trailer.request);
        let expected = usize::try_from(size).expect("a depth is small") * checker.reply_bytes();
        connection
            .replies
            .resize(expected + self.trailer.reply.len() + 1, 0);
        (connection.filled, connection.checked) = (0, 0);
        if step == 0 || !self.joins_latencies {
            connection.sent = Instant::now();
        }
        connection
            .stream
            .write_all(&self.batch)
            .map_err(Failure::io("sending"))
    }

    /// Reads once and checks the bytes. Returns the number of replies completed.
    fn receive(&mut self, connection: &mut Connection) -> Result<u64, Failure> {
        let got = connection
            .stream
            .read(&mut connection.replies[connection.filled..])
            .map_err(Failure::io("waiting for a reply"))?;
        if got == 0 {
            return Err(Failure::new("the server closed a connection"));
        }
        connection.filled += got;
        let (_, checker) = &mut self.steps[connection.step];
        let reply_bytes = checker.reply_bytes();
        let mut done = 0;
        while connection.filled - connection.checked >= reply_bytes && connection.next < connection.end {
            let reply = &connection.replies[connection.checked..connection.checked + reply_bytes];
            checker.check(self.plan.numbers.nth(connection.next), reply)?;
            connection.checked += reply_bytes;
            connection.next += 1;
            done += 1;
        }
        let rest = &connection.replies[connection.checked..connection.filled];
        if connection.next == connection.end {
            if !self.trailer.reply.starts_with(rest) {
                return Err(Failure::new(
                    "the server sent unexpected data after the last reply",
                ));
            }
        } else if !rest.is_empty() {
            // Check partial replies too. A short error reply would otherwise end in a timeout.
            checker.check(self.plan.numbers.nth(connection.next), rest)?;
        }
        Ok(match self.trailer.reply {
            [] => done,
            _ if connection.has_all_replies() => to_u64(connection.checked / reply_bytes),
            _ => 0,
        })
    }

    fn record(&mut self, connection: &Connection, done: u64, now: Instant) -> Result<(), Failure> {
        let took = now.duration_since(connection.sent).as_nanos();
        let took = u64::try_from(took).unwrap_or(u64::MAX).clamp(1, LATENCY_NS_MAX);
        self.answered += if connection.step == 0 { done } else { 0 };
        if self.joins_latencies && connection.step + 1 < self.steps.len() {
            return Ok(());
        }
        self.latency
            .record_n(took, done)
            .map_err(|error| Failure::new(format!("recording a latency: {error}")))
    }
}

/// An empty histogram of nanoseconds with three significant digits.
pub(crate) fn latency_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3).expect("the bounds and the precision are valid")
}

#[cfg(test)]
mod tests;
