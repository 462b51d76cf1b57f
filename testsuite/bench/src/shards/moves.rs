//! One move of 1,024 slots.
//!
//! 50 connections begin operations in other slots of the source, alternately alone and during the move. One more client
//! does so in the moving slots. The target shares the generator's core and the source's disk.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use idem_harness::nodes::text;
use idem_harness::process::Client;
use idem_harness::shards::key_in;
use idem_protocol::resp::value::Value;

use super::{idemctl, start};
use crate::convert::to_f64;
use crate::failure::Failure;
use crate::load::{Connections, Numbers, Plan, Stop};
use crate::options::Options;
use crate::pin;
use crate::server::{Server, Testbed, idemd_options};
use crate::wire::{Dialect, Phase};

const MOVING: &str = "0-1023";
const STAYING: (u16, u16) = (8192, 16383);
const TIMEOUT: Duration = Duration::from_secs(600);

/// The measurements of one move.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Move {
    /// The pending records of the source before the load.
    pub records: u64,
    /// From the request to the end of the source's cleanup.
    pub took: Duration,
    /// The slowest BEGIN in the moving slots, with its redirect.
    pub pause: Duration,
    /// BEGINs per second in the other slots, alone and during the move.
    pub rates: [f64; 2],
}

/// Measures a move at two sizes.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Vec<Move>, Failure> {
    let sizes = [options.records / 10, options.records];
    sizes
        .into_iter()
        .map(|records| measure(testbed, options, round, records))
        .collect()
}

fn measure(testbed: &Testbed, options: &Options, round: usize, records: u64) -> Result<Move, Failure> {
    let flags = idemd_options(testbed);
    let source = pin::on_server_core(testbed.cores, || start(testbed, "source", flags.clone()))?;
    let target = start(testbed, "target", flags)?;
    idemctl(testbed, &format!("create {}", source.address()))?;
    idemctl(
        testbed,
        &format!("add {} --to {}", target.address(), source.address()),
    )?;
    let mut connections = Connections::open(source.address(), &Dialect::Idem, 50)?;
    connections.run(&Plan {
        phase: Phase::Begin,
        depth: 16,
        numbers: Numbers::From(0),
        stop: Stop::After(TIMEOUT, records),
    })?;
    if options.wait_for_idle {
        source.wait_for_idle().and_then(|()| target.wait_for_idle())?;
    }
    let mut result = Move {
        records,
        took: Duration::ZERO,
        pause: Duration::ZERO,
        rates: [0.0; 2],
    };
    let (mut first, mut prober) = (records, Prober::new(&source, &target)?);
    for is_moving in [!round.is_multiple_of(2), round.is_multiple_of(2)] {
        let is_done = AtomicBool::new(false);
        let plan = Plan {
            phase: Phase::Begin,
            depth: 1,
            numbers: Numbers::InSlots {
                first,
                slots: STAYING,
            },
            stop: Stop::When(&is_done),
        };
        let (load, moved) = std::thread::scope(|scope| {
            let moved = scope.spawn(|| {
                let moved = is_moving.then(|| prober.run_move());
                std::thread::sleep(if is_moving {
                    Duration::ZERO
                } else {
                    options.snapshot_time
                });
                is_done.store(true, Relaxed);
                moved
            });
            (connections.run(&plan), moved.join())
        });
        let (load, moved) = (
            load?,
            moved.map_err(|_| Failure::new("the client of the moving slots has panicked"))?,
        );
        (result.took, result.pause) = moved.transpose()?.unwrap_or((result.took, result.pause));
        result.rates[usize::from(is_moving)] = to_f64(load.operations) / load.elapsed.as_secs_f64();
        first += load.operations;
    }
    eprintln!("{result:.2?}");
    source.kill_and_remove().and_then(|()| target.kill_and_remove())?;
    Ok(result)
}

/// The client of the moving slots.
struct Prober {
    /// Connections to the source and to the target.
    clients: [Client; 2],
    owner: usize,
}

impl Prober {
    fn new(source: &Server, target: &Server) -> Result<Prober, Failure> {
        Ok(Prober {
            clients: [source.client()?, target.client()?],
            owner: 0,
        })
    }

    /// Returns the duration of the move, and that of the slowest BEGIN.
    fn run_move(&mut self) -> Result<(Duration, Duration), Failure> {
        let (target, tag) = (
            text(&self.clients[1].ask("CLUSTER MYSHARDID")),
            key_in("k", MOVING),
        );
        let (began, mut slowest) = (Instant::now(), Duration::ZERO);
        let reply = text(&self.clients[0].ask(&format!("SHARDS MOVE {target} {MOVING}")));
        for number in 1.. {
            let sent = Instant::now();
            self.begin(&format!("{{{tag}}}{number}"))?;
            slowest = slowest.max(sent.elapsed());
            if number % 10 == 0 && text(&self.clients[0].ask("INFO cluster")).contains("shard_move:none") {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        let took = began.elapsed();
        self.begin(&format!("{{{tag}}}"))?;
        if self.owner == 0 {
            return Err(Failure::new(format!(
                "the slots have not moved; SHARDS MOVE got {reply}"
            )));
        }
        Ok((took, slowest))
    }

    fn begin(&mut self, key: &str) -> Result<(), Failure> {
        match self.clients[self.owner].ask(&format!("IDEM {key} BEGIN f o 86400000")) {
            Value::Error(error) if self.owner == 0 && error.starts_with("MOVED") => {
                self.owner = 1;
                self.begin(key)
            }
            reply if text(&reply) == "[acquired]" => Ok(()),
            reply => Err(Failure::new(format!("a BEGIN in a moving slot got {reply:?}"))),
        }
    }
}
