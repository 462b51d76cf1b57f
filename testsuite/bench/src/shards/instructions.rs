//! User-space instructions per operation, by the number of shards. An operation is a BEGIN and its COMPLETE.
//!
//! A machine with two cores cannot show that the rate grows with the shards. A constant cost per operation implies it.
//! Callgrind counts all threads of each server, because virtual machines often have no counter for instructions. All shards
//! run at the same time, each with 50 connections.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use idem_harness::process::Policy;
use idem_protocol::slot::SLOT_COUNT;

use super::{idemctl, start};
use crate::convert::to_f64;
use crate::failure::Failure;
use crate::load::{Connections, Numbers, Plan, Stop};
use crate::options::Options;
use crate::pin;
use crate::server::{Server, Testbed, idemd_options, kill_with_parent};
use crate::wire::{Dialect, Phase};

/// The numbers of shards. 0 is a server without `cluster-enabled`.
pub(crate) const SHARDS: [u16; 3] = [0, 1, 4];
/// The operations of each shard, before and during the count.
const WARM_UP: u64 = 1000;
const COUNTED: u64 = 20_000;
const TIMEOUT: Duration = Duration::from_secs(600);

/// The instructions per operation, for each of [`SHARDS`].
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<[f64; 3], Failure> {
    let mut counts = [0.0; 3];
    for index in (0..3).map(|index| (index + round) % 3) {
        counts[index] = count(testbed, SHARDS[index], COUNTED.min(options.phase_operations))?;
    }
    eprintln!("instructions per operation: {counts:.0?}");
    Ok(counts)
}

fn count(testbed: &Testbed, shards: u16, operations: u64) -> Result<f64, Failure> {
    let output = |name: &str| -> PathBuf { testbed.root.join(format!("callgrind-{name}")) };
    let tool = [
        "valgrind",
        "--tool=callgrind",
        &format!("--callgrind-out-file={}", output("%p").display()),
    ]
    .map(Into::into);
    let flags = idemd_options(testbed, Policy::Always)
        .through([kill_with_parent(), tool.to_vec()].concat())
        .start_timeout(TIMEOUT);
    let start_one = |index: u16| match shards {
        0 => Server::start_with(&testbed.root.join("idemd-unsharded"), &flags),
        _ => start(testbed, &index.to_string(), flags.clone()),
    };
    let servers: Vec<Server> =
        pin::on_server_core(testbed.cores, || (0..shards.max(1)).map(start_one).collect())?;
    servers.iter().try_for_each(Server::wait_for_idle)?;
    if shards > 0 {
        let addresses = servers.iter().map(|server| format!(" {}", server.address()));
        idemctl(testbed, &format!("create{}", String::from_iter(addresses)))?;
    }
    load(&servers, 0, WARM_UP)?;
    servers
        .iter()
        .try_for_each(|server| tell_callgrind(server, "zero"))?;
    load(&servers, WARM_UP, operations)?;
    servers
        .iter()
        .try_for_each(|server| tell_callgrind(server, "dump"))?;
    let (mut total, count) = (0.0, to_f64(operations * u64::from(shards.max(1))));
    for server in servers {
        let path = output(&format!("{}.1", server.pid()));
        let dump = std::fs::read_to_string(&path).map_err(Failure::io(path.display()))?;
        let instructions = dump
            .lines()
            .find_map(|line| line.strip_prefix("totals: ")?.parse::<f64>().ok());
        total += instructions.ok_or_else(|| Failure::new(format!("{} has no totals", path.display())))?;
        server.kill_and_remove()?;
    }
    Ok(total / count)
}

/// Runs `operations` on each server, in its own slots.
fn load(servers: &[Server], first: u64, operations: u64) -> Result<(), Failure> {
    let size = SLOT_COUNT / u16::try_from(servers.len()).expect("the shards are few");
    let run = |index: u16, server: &Server| {
        let mut connections = Connections::open(server.address(), &Dialect::Idem, 50)?;
        connections.complete_each_begin();
        let slots = (index * size, index * size + size - 1);
        let plan = Plan {
            phase: Phase::Begin,
            depth: 1,
            numbers: Numbers::InSlots { first, slots },
            stop: Stop::After(TIMEOUT, operations),
        };
        connections.run(&plan).map(drop)
    };
    std::thread::scope(|scope| {
        let loads = Vec::from_iter(
            (0..)
                .zip(servers)
                .map(|(index, server)| scope.spawn(move || run(index, server))),
        );
        loads.into_iter().try_for_each(|load| {
            load.join()
                .map_err(|_| Failure::new("a generator has panicked"))?
        })
    })
}

fn tell_callgrind(server: &Server, command: &str) -> Result<(), Failure> {
    let output = Command::new("vgdb")
        .args([&format!("--pid={}", server.pid()), command])
        .output();
    match output.map_err(Failure::io("starting vgdb"))? {
        output if output.status.success() => Ok(()),
        output => Err(Failure::new(format!("vgdb {command} has failed: {output:?}"))),
    }
}
