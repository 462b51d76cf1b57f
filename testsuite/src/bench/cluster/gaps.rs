//! The longest time between two acknowledged BEGINs of one client during a fault. The nodes use the default timeouts.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use idem_protocol::resp::value::Value;
use rustix::process::Signal;

use super::nodes::{Nodes, poll};
use crate::bench::failure::Failure;
use crate::bench::options::Options;
use crate::bench::server::{Server, Testbed};
use crate::bench::wire::{Dialect, Phase, RESULT_BYTES, Template};
use crate::process::Client;

/// The client's pause before it tries the next node.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// The acknowledged writes before a fault, and after it.
const WRITES: u64 = 100;

/// An event that interrupts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL of the primary.
    KilledPrimary,
    /// `FAILOVER`.
    Switchover,
    /// SIGSTOP of a member that is not the primary.
    StoppedMember,
}

impl Fault {
    /// All faults.
    pub const ALL: [Fault; 3] = [Fault::KilledPrimary, Fault::Switchover, Fault::StoppedMember];

    /// The name in tables.
    pub fn label(self) -> &'static str {
        match self {
            Fault::KilledPrimary => "kill -9 of the primary",
            Fault::Switchover => "FAILOVER",
            Fault::StoppedMember => "SIGSTOP of a member",
        }
    }

    /// The gaps that this fault caused.
    pub fn gaps_ms(self, gaps: &[Gap]) -> impl Iterator<Item = f64> {
        gaps.iter()
            .filter(move |gap| gap.fault == self)
            .map(|gap| gap.longest.as_secs_f64() * 1e3)
    }
}

/// One repetition of one fault.
#[derive(Clone, Copy, Debug)]
pub struct Gap {
    fault: Fault,
    longest: Duration,
}

/// Measures one round.
pub fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Vec<Gap>, Failure> {
    let mut nodes = Nodes::start(testbed, options, &[])?;
    let mut gaps = Vec::new();
    let mut number = 0;
    for repetition in 0..options.fault_repetitions {
        for fault in Fault::ALL {
            let primary = nodes.wait_for_members()?;
            if options.wait_for_idle {
                nodes.servers.iter().try_for_each(Server::wait_for_idle)?;
            }
            // Either member may be the Raft leader, whose loss delays the register change.
            let member = &nodes.servers[(primary + 1 + repetition % 2) % 3];
            let longest = longest_gap(&nodes, &mut number, || {
                match fault {
                    Fault::KilledPrimary => nodes.servers[primary].signal(Signal::KILL),
                    Fault::Switchover => switch_over(&nodes)?,
                    Fault::StoppedMember => member.signal(Signal::STOP),
                }
                Ok(())
            })?;
            match fault {
                Fault::KilledPrimary => nodes.restart(primary)?,
                Fault::Switchover => {}
                Fault::StoppedMember => member.signal(Signal::CONT),
            }
            eprintln!(
                "round {}: {}: no write for {longest:.2?}",
                round + 1,
                fault.label()
            );
            gaps.push(Gap { fault, longest });
        }
    }
    nodes.servers.into_iter().try_for_each(Server::kill_and_remove)?;
    Ok(gaps)
}

/// The primary abandons a switchover that takes too long. The pause of such an attempt counts too.
fn switch_over(nodes: &Nodes) -> Result<(), Failure> {
    poll("a successful FAILOVER", || {
        let mut client = nodes.servers[nodes.wait_for_members().ok()?].client().ok()?;
        matches!(client.call(&[b"FAILOVER"]), Ok(Value::Simple(_))).then_some(())
    })
}

/// Calls `inject` under load. `number` is the last operation number that was used.
fn longest_gap(
    nodes: &Nodes,
    number: &mut u64,
    inject: impl FnOnce() -> Result<(), Failure>,
) -> Result<Duration, Failure> {
    let addresses: Vec<SocketAddr> = nodes.servers.iter().map(Server::address).collect();
    let writer = Writer::default();
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| writer.run(&addresses, number));
        let result = writer
            .wait_for_writes()
            .and_then(|()| inject())
            .and_then(|()| writer.wait_for_writes());
        writer.stop.store(true, Ordering::Relaxed);
        result.and(
            thread
                .join()
                .map_err(|_| Failure::new("the writer thread panicked")),
        )
    })
}

#[derive(Default)]
struct Writer {
    acquired: AtomicU64,
    stop: AtomicBool,
}

impl Writer {
    fn wait_for_writes(&self) -> Result<(), Failure> {
        let target = self.acquired.load(Ordering::Relaxed) + WRITES;
        poll("acknowledged writes", || {
            (self.acquired.load(Ordering::Relaxed) >= target).then_some(())
        })
    }

    /// Begins new operations, and moves to the next node after any failure. Returns the longest gap.
    fn run(&self, addresses: &[SocketAddr], number: &mut u64) -> Duration {
        let mut request = Template::request(&Dialect::Idem, Phase::Begin, RESULT_BYTES);
        let acquired = Value::Array(vec![Value::Bulk(b"acquired".into())]);
        let (mut last, mut longest) = (None, Duration::ZERO);
        let is_running = || !self.stop.load(Ordering::Relaxed);
        for address in addresses.iter().cycle().take_while(|_| is_running()) {
            std::thread::sleep(RETRY_PAUSE);
            let Ok(mut client) = Client::connect(*address) else {
                continue;
            };
            while is_running() {
                *number += 1;
                let reply = client
                    .send_raw(request.render(*number))
                    .and_then(|()| client.receive());
                if !reply.is_ok_and(|reply| reply == acquired) {
                    break;
                }
                let now = Instant::now();
                longest = longest.max(now - last.replace(now).unwrap_or(now));
                self.acquired.fetch_add(1, Ordering::Relaxed);
            }
        }
        longest
    }
}
