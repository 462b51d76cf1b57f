//! The load generator: a closed loop over several connections on one thread.
//!
//! Each connection sends one request and waits for its reply, which must have exactly the expected bytes. The sockets
//! are blocking, but each gets only one read after epoll reports it readable.
//!
//! A closed loop finds the highest rate. It sends nothing while a server stalls, so a stall barely moves the
//! percentiles. The reports therefore also show the slowest operation and the worst window.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use rustix::io::retry_on_intr;

use crate::operation::{Operation, Step};
use crate::statistics::milliseconds;
use crate::systems::{Deployment, Exchange};

/// The steps of a new operation.
pub(crate) const WRITE: &[Step] = &[Step::Begin, Step::Complete];
/// The step of a duplicate.
pub(crate) const REPLAY: &[Step] = &[Step::Replay];

/// A measurement fails after this time without a reply. A shorter stall is one of its results.
const SILENCE_MAX: Timespec = Timespec {
    tv_sec: 120,
    tv_nsec: 0,
};

/// The operations of one run, in the order of their last replies.
#[derive(Default)]
pub(crate) struct Measurement {
    /// From the start of the run to each operation's last reply.
    pub(crate) ends: Vec<Duration>,
    /// From each operation's first request to its last reply.
    pub(crate) latencies_ms: Vec<f64>,
}

impl Measurement {
    pub(crate) fn count(&self) -> u64 {
        self.ends.len() as u64
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.ends.last().copied().unwrap_or_default()
    }
}

/// The connections to one primary.
pub(crate) struct Generator<'a> {
    deployment: &'a dyn Deployment,
    streams: Vec<TcpStream>,
    epoll: OwnedFd,
}

/// An operation that waits for a reply.
struct InFlight {
    operation: Operation,
    began: Instant,
    /// An index into the steps of the run.
    step: usize,
    /// The bytes of the reply that have not arrived yet.
    expected: Vec<u8>,
}

impl<'a> Generator<'a> {
    pub(crate) fn connect(deployment: &'a dyn Deployment, connections: usize) -> Generator<'a> {
        let streams = Vec::from_iter((0..connections).map(|_| deployment.connect()));
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("a descriptor is available");
        for (index, stream) in (0..).zip(&streams) {
            stream.set_nodelay(true).expect("TCP has this option");
            epoll::add(
                &epoll,
                stream,
                epoll::EventData::new_u64(index),
                epoll::EventFlags::IN,
            )
            .expect("epoll accepts a socket");
        }
        Generator {
            deployment,
            streams,
            epoll,
        }
    }

    /// Runs `steps` for each of `numbers`, and begins no operation after `limit`. Every operation that begins also ends.
    pub(crate) fn run(
        &self,
        steps: &[Step],
        mut numbers: impl Iterator<Item = u64>,
        limit: Duration,
    ) -> Measurement {
        let start = Instant::now();
        let mut begin = |stream: &TcpStream| {
            let operation = Operation::new(numbers.next()?);
            Some(InFlight {
                began: Instant::now(),
                step: 0,
                expected: self.send(stream, steps[0], &operation),
                operation,
            })
        };
        let mut in_flight = Vec::from_iter(self.streams.iter().map(&mut begin));
        let mut measurement = Measurement::default();
        let mut events = Vec::with_capacity(self.streams.len());
        while in_flight.iter().any(Option::is_some) {
            retry_on_intr(|| epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&SILENCE_MAX)))
                .expect("epoll works");
            assert!(!events.is_empty(), "no reply for {} seconds", SILENCE_MAX.tv_sec);
            for event in events.drain(..) {
                let index = usize::try_from(event.data.u64()).expect("the event has an index");
                let stream = &self.streams[index];
                let Some(current) = &mut in_flight[index] else {
                    panic!("the server has closed or used a connection without a request");
                };
                if let Err(reason) = receive(stream, &mut current.expected) {
                    panic!(
                        "{:?} failed after {:.1?}: {reason}",
                        steps[current.step],
                        start.elapsed()
                    );
                }
                if !current.expected.is_empty() {
                    continue;
                }
                current.step += 1;
                if let Some(step) = steps.get(current.step) {
                    current.expected = self.send(stream, *step, &current.operation);
                } else {
                    let now = Instant::now();
                    measurement.ends.push(now - start);
                    measurement.latencies_ms.push(milliseconds(now - current.began));
                    in_flight[index] = if now - start < limit { begin(stream) } else { None };
                }
            }
        }
        measurement
    }

    /// Returns the expected reply.
    fn send(&self, mut stream: &TcpStream, step: Step, operation: &Operation) -> Vec<u8> {
        let Exchange { request, reply } = self.deployment.exchange(step, operation);
        stream
            .write_all(&request)
            .expect("the server keeps the connection open");
        reply
    }
}

/// Reads once, and removes the received bytes from the front of `expected`.
fn receive(mut source: impl Read, expected: &mut Vec<u8>) -> Result<(), String> {
    let mut buffer = [0; 2048];
    let count = source.read(&mut buffer).map_err(|error| error.to_string())?;
    let received = &buffer[..count];
    if received.is_empty() {
        return Err("the server has closed the connection".to_owned());
    }
    if !expected.starts_with(received) {
        return Err(format!(
            "wrong reply `{}`",
            received[..count.min(200)].escape_ascii()
        ));
    }
    expected.drain(..count);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::receive;

    #[test]
    fn only_the_expected_bytes_are_accepted() {
        let rest_after = |received: &str| {
            let mut expected = b":1\r\n".to_vec();
            receive(received.as_bytes(), &mut expected).ok()?;
            String::from_utf8(expected).ok()
        };
        assert_eq!(rest_after(":1\r\n").as_deref(), Some(""));
        assert_eq!(rest_after(":1").as_deref(), Some("\r\n"));
        for wrong in [":0\r\n", ":1\r\n:1\r\n", "-", ""] {
            assert_eq!(rest_after(wrong), None, "{wrong:?}");
        }
    }
}
