//! The load generator: several connections on one thread, in a closed or an open loop.
//!
//! Every reply must have exactly the expected bytes. The sockets are blocking, but each gets only one read after epoll
//! reports it readable. A write does not block, because the requests in flight are far smaller than a socket's buffer.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use idem_transport::Stream;
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use rustix::io::retry_on_intr;
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, clock_gettime, timerfd_create,
    timerfd_settime,
};

use crate::operation::{Operation, Step};
use crate::statistics::milliseconds;
use crate::systems::{Protocol, Reply};

/// A measurement fails after this time without a reply. A shorter stall is one of its results.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// When an operation begins.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pace {
    /// As soon as a connection has fewer than `depth` operations in flight. This finds the highest rate. It sends nothing
    /// while a server stalls, so a stall barely moves the percentiles.
    Closed { depth: usize },
    /// On a schedule. An operation waits if all connections are busy, and its latency includes that wait.
    Open { interval: Duration },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// The requests of each operation. Each one is sent after the reply to the previous one.
    pub(crate) steps: &'static [Step],
    pub(crate) result_bytes: usize,
    /// The connections to each shard.
    pub(crate) connections: usize,
    pub(crate) pace: Pace,
    /// No operation arrives later. Every operation that has arrived also ends.
    pub(crate) duration: Duration,
}

/// The operations of one run, in the order of their last replies.
#[derive(Default)]
pub(crate) struct Timings {
    /// From the start of the run to each operation's last reply.
    pub(crate) ends: Vec<Duration>,
    /// From each operation's arrival to its last reply.
    pub(crate) latencies_ms: Vec<f64>,
}

pub(crate) struct Generator<'a> {
    protocol: &'a dyn Protocol,
    pub(crate) load: Load,
    connections: Vec<Connection>,
    /// The index of a connection for each operation that it can still take. As in a connection pool, the last one to
    /// become free is used first.
    free: Vec<usize>,
    epoll: OwnedFd,
}

struct Connection {
    stream: Stream,
    shard: usize,
    /// Requests that the next write sends together.
    unsent: Vec<u8>,
    /// In the order of the requests, which is also that of the replies.
    in_flight: VecDeque<InFlight>,
}

/// An operation that waits for a reply.
struct InFlight {
    operation: Operation,
    arrival: Duration,
    /// An index into the steps of the load.
    step: usize,
    reply: Reply,
}

impl<'a> Generator<'a> {
    pub(crate) fn connect(protocol: &'a dyn Protocol, load: Load) -> Generator<'a> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("a descriptor is available");
        let shards = protocol.shards();
        let connections = Vec::from_iter((0..load.connections * shards).map(|index| {
            let stream = protocol.connect(index % shards);
            register(&epoll, &stream, index);
            Connection {
                stream,
                shard: index % shards,
                unsent: Vec::new(),
                in_flight: VecDeque::new(),
            }
        }));
        let depth = match load.pace {
            Pace::Closed { depth } => depth,
            Pace::Open { .. } => 1,
        };
        let free = (0..connections.len())
            .rev()
            .flat_map(|index| std::iter::repeat_n(index, depth));
        Generator {
            protocol,
            load,
            free: free.collect(),
            connections,
            epoll,
        }
    }

    /// Runs the operations with these `numbers`, until the numbers or the load's duration end. Times count from `start`.
    ///
    /// A connection skips the numbers whose keys belong to another shard.
    pub(crate) fn run(&mut self, mut numbers: impl Iterator<Item = u64>, start: Instant) -> Timings {
        let timer = self.start_timer(start);
        let (mut timings, mut begun, mut is_ending) = (Timings::default(), 0, false);
        let (mut now, mut last_reply) = (Duration::ZERO, Duration::ZERO);
        let (mut events, mut buffer) = (Vec::with_capacity(self.connections.len() + 1), vec![0; 64 << 10]);
        let mut ready = VecDeque::new();
        // The connections that may have unsent requests.
        let mut touched = Vec::new();
        loop {
            while let Some(&index) = self.free.last()
                && !is_ending
            {
                let arrival = match self.load.pace {
                    Pace::Closed { .. } => now,
                    Pace::Open { interval } => interval * u32::try_from(begun).expect("a run is short"),
                };
                if arrival > now {
                    break;
                }
                if arrival < self.load.duration && self.begin(index, &mut numbers, arrival) {
                    self.free.pop();
                    touched.push(index);
                    begun += 1;
                } else {
                    is_ending = true;
                }
            }
            for index in touched.drain(..) {
                self.connections[index].flush();
            }
            if is_ending && timings.ends.len() == begun {
                return timings;
            }

            if ready.is_empty() {
                let timeout = timespec(SILENCE_MAX);
                retry_on_intr(|| epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&timeout)))
                    .expect("epoll works");
                ready.extend(events.drain(..).map(|event| event.data.u64()));
            }
            now = start.elapsed();
            // Each connection gets its next requests before the next one is read, so that the server stays busy.
            match ready
                .pop_front()
                .map(|key| usize::try_from(key).expect("the key is an index"))
            {
                Some(index) if index < self.connections.len() => {
                    self.receive(index, &mut buffer, now, &mut timings);
                    touched.push(index);
                    last_reply = now;
                }
                Some(_) => {
                    let timer = timer.as_ref().expect("only the timer has another key");
                    rustix::io::read(timer, &mut [0; 8]).expect("the timer has expired");
                }
                None => {}
            }
            assert!(now - last_reply < SILENCE_MAX, "no reply for {SILENCE_MAX:?}");
        }
    }

    /// An open loop needs a wake-up at each arrival. The timeout of epoll would round it up to a millisecond.
    fn start_timer(&self, start: Instant) -> Option<OwnedFd> {
        let Pace::Open { interval } = self.load.pace else {
            return None;
        };
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)
            .expect("a descriptor is available");
        // A timer that counted from now would be late by the start of this thread, and add that to every latency.
        let elapsed = timespec(start.elapsed());
        let start = clock_gettime(ClockId::Monotonic) - elapsed;
        let schedule = Itimerspec {
            it_interval: timespec(interval),
            it_value: start + timespec(interval),
        };
        timerfd_settime(&timer, TimerfdTimerFlags::ABSTIME, &schedule).expect("the schedule is valid");
        register(&self.epoll, &timer, self.connections.len());
        Some(timer)
    }

    /// Queues the first request of the next operation. Returns false if no number is left.
    fn begin(&mut self, index: usize, numbers: &mut impl Iterator<Item = u64>, arrival: Duration) -> bool {
        let connection = &mut self.connections[index];
        let mut operations = numbers.map(|number| Operation::new(number, self.load.result_bytes));
        let Some(operation) =
            operations.find(|operation| self.protocol.shard_of(operation) == connection.shard)
        else {
            return false;
        };
        let reply = self
            .protocol
            .request(self.load.steps[0], &operation, &mut connection.unsent);
        connection.in_flight.push_back(InFlight {
            operation,
            arrival,
            step: 0,
            reply,
        });
        true
    }

    /// Reads from a connection. Each whole reply queues the next request of its operation, or ends the operation.
    fn receive(&mut self, index: usize, buffer: &mut [u8], now: Duration, timings: &mut Timings) {
        let connection = &mut self.connections[index];
        let count = connection.stream.read(buffer).expect("the connection works");
        assert!(count > 0, "the server has closed a connection");
        let mut input = &buffer[..count];
        while !input.is_empty() {
            let Some(current) = connection.in_flight.front_mut() else {
                panic!("a reply without a request: `{}`", input.escape_ascii());
            };
            match current.reply.consume(&mut input) {
                Ok(true) => {}
                Ok(false) => break,
                Err(reason) => panic!(
                    "{:?} failed after {now:.1?}: {reason}",
                    self.load.steps[current.step]
                ),
            }
            let mut current = connection.in_flight.pop_front().expect("the queue has a front");
            current.step += 1;
            if let Some(step) = self.load.steps.get(current.step) {
                current.reply = self
                    .protocol
                    .request(*step, &current.operation, &mut connection.unsent);
                connection.in_flight.push_back(current);
            } else {
                timings.ends.push(now);
                timings.latencies_ms.push(milliseconds(now - current.arrival));
                self.free.push(index);
            }
        }
        // epoll does not see the bytes that the TLS session has already read.
        if connection.stream.has_buffered_input() {
            self.receive(index, buffer, now, timings);
        }
    }
}

impl Connection {
    fn flush(&mut self) {
        self.stream
            .write_all(&self.unsent)
            .expect("the server keeps the connection open");
        self.unsent.clear();
    }
}

fn register(epoll: &OwnedFd, source: impl AsFd, key: usize) {
    epoll::add(
        epoll,
        source,
        epoll::EventData::new_u64(key as u64),
        epoll::EventFlags::IN,
    )
    .expect("epoll accepts the descriptor");
}

fn timespec(time: Duration) -> Timespec {
    Timespec::try_from(time).expect("the time is short")
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpListener, TcpStream};
    use std::time::{Duration, Instant};

    use idem_transport::Stream;

    use super::{Generator, Load, Pace, Timings};
    use crate::operation::{DAY, Operation, Step, WRITE};
    use crate::statistics::milliseconds;
    use crate::systems::{Protocol, Reply};

    /// A request is a step and a key, and its correct reply is the same bytes.
    struct Echo(SocketAddr);

    impl Protocol for Echo {
        fn connect(&self, _shard: usize) -> Stream {
            TcpStream::connect(self.0).unwrap().into()
        }

        fn request(&self, step: Step, operation: &Operation, out: &mut Vec<u8>) -> Reply {
            let request = [&[step as u8], operation.key.as_slice()].concat();
            out.extend_from_slice(&request);
            Reply::exactly(request)
        }
    }

    /// Runs at most 100 operations on one connection. The server calls `tamper` on each piece of its output, and these
    /// pieces do not end where the replies do.
    fn run(pace: Pace, duration: Duration, mut tamper: impl FnMut(&mut [u8]) + Send + 'static) -> Timings {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let echo = Echo(listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, mut piece) = (listener.accept().unwrap().0, [0; 100]);
            stream.set_nodelay(true).unwrap();
            while let Ok(count @ 1..) = stream.read(&mut piece) {
                tamper(&mut piece[..count]);
                drop(stream.write_all(&piece[..count]));
            }
        });
        let load = Load {
            steps: WRITE,
            result_bytes: 0,
            connections: 1,
            pace,
            duration,
        };
        Generator::connect(&echo, load).run(0..100, Instant::now())
    }

    #[test]
    fn pipelined_replies_are_matched_across_reads() {
        assert_eq!(run(Pace::Closed { depth: 16 }, DAY, |_| ()).ends.len(), 100);
    }

    #[test]
    #[should_panic(expected = "wrong reply")]
    fn one_wrong_byte_in_a_pipeline_fails_the_run() {
        run(Pace::Closed { depth: 16 }, DAY, |piece| {
            piece[piece.len() - 1] ^= 1
        });
    }

    #[test]
    fn a_stall_counts_for_every_operation_that_arrives_meanwhile() {
        let (interval, mut stall) = (Duration::from_millis(2), Duration::from_millis(200));
        let timings = run(Pace::Open { interval }, interval * 50, move |_| {
            std::thread::sleep(std::mem::take(&mut stall));
        });
        assert_eq!(timings.ends.len(), 50);
        for ((end, latency_ms), number) in timings.ends.iter().zip(&timings.latencies_ms).zip(0..) {
            assert_eq!(*latency_ms, milliseconds(*end - interval * number));
            assert!(*latency_ms >= 100.0, "operation {number} took {latency_ms} ms");
        }
    }

    #[test]
    fn an_open_loop_does_not_run_ahead_of_its_schedule() {
        let interval = Duration::from_millis(5);
        let timings = run(Pace::Open { interval }, interval * 10, |_| ());
        assert_eq!(timings.ends.len(), 10);
        assert!(timings.ends[9] >= interval * 9);
    }
}
