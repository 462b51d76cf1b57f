//! The part `shared`: 50 callers repeat old operations over one shared connection, as in the gateway, and over 50 connections.
//!
//! strace delays each read of the server by 1 ms, like a network disk. Each caller sends its next request after its own reply.
//! The batches of [`super::load`] would instead make all callers of a connection wait for the last one.

use std::ffi::OsString;
use std::io::{BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use idem_harness::process::Strace;

use super::convert::to_f64;
use super::failure::Failure;
use super::load::{Connections, Numbers, Plan, Stop};
use super::options::Options;
use super::pin;
use super::server::{Server, Testbed, idemd_options, info, kill_with_parent};
use super::wire::{Checker, Dialect, Phase, RESULT_BYTES, Template};

const CALLERS: u64 = 50;
/// The server caches no result, so a few operations suffice.
const OPERATIONS: u64 = 1000;
const TIMEOUT: Duration = Duration::from_secs(120);
/// With the seccomp filter, only reads stop the server. The filter does not work with `-D`, so the server is strace's child.
const SLOW_DISK: &str =
    "strace -f --seccomp-bpf -o /dev/null -e trace=pread64 -e inject=pread64:delay_enter=1000";

/// The replays per second of one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SharedRound {
    /// All callers share one connection.
    pub shared: f64,
    /// Each caller has its own connection.
    pub separate: f64,
}

/// Measures one round on a fresh server.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<SharedRound, Failure> {
    if !Strace::available() {
        return Err(Failure::new(
            "the part shared needs strace, and the permission to trace",
        ));
    }
    let slow_disk = SLOW_DISK.split(' ').map(OsString::from).collect();
    let flags = idemd_options(testbed)
        .through([kill_with_parent(), slow_disk, kill_with_parent()].concat())
        .option("wal-segment-bytes", "1mb")
        .option("result-memory-bytes", "1");
    let dir = testbed.root.join("idemd-shared");
    let server = pin::on_server_core(testbed.cores, || Server::start_with(&dir, &flags))?;
    fill(&server)?;
    let mut rates = [0.0; 2];
    for side in [round % 2, 1 - round % 2] {
        rates[side] = rate(server.address(), [1, CALLERS][side], options.phase_time)?;
    }
    // A kill reaches only strace. The connection closes when the server has exited.
    let _ = server.client()?.call(&[b"SHUTDOWN"]);
    server.kill_and_remove()?;
    let [shared, separate] = rates;
    Ok(SharedRound { shared, separate })
}

/// Completes the operations, and waits until their results have left memory.
fn fill(server: &Server) -> Result<(), Failure> {
    let mut connections = Connections::open(server.address(), &Dialect::Idem, 50)?;
    connections.complete_each_begin();
    connections.run(&Plan {
        phase: Phase::Begin,
        depth: 16,
        numbers: Numbers::From(0),
        stop: Stop::After(TIMEOUT, OPERATIONS),
    })?;
    let (mut client, began) = (server.client()?, Instant::now());
    while info(&mut client, "results_in_memory_bytes")? > 0.0 {
        if began.elapsed() > TIMEOUT {
            return Err(Failure::new("the server has kept results in memory"));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

fn rate(address: SocketAddr, connections: u64, duration: Duration) -> Result<f64, Failure> {
    let began = Instant::now();
    let threads = Vec::from_iter((0..connections).map(|index| {
        let first = index * OPERATIONS / connections;
        std::thread::spawn(move || replay(address, CALLERS / connections, first, began + duration))
    }));
    let mut replays = 0;
    for thread in threads {
        replays += thread.join().expect("a caller does not panic")?;
    }
    Ok(to_f64(replays) / began.elapsed().as_secs_f64())
}

/// Keeps one request per caller in flight on one connection until `end`. Returns the number of replies.
fn replay(address: SocketAddr, callers: u64, first: u64, end: Instant) -> Result<u64, Failure> {
    let stream = TcpStream::connect(address).map_err(Failure::io("connecting"))?;
    stream
        .set_nodelay(true)
        .and_then(|()| stream.set_read_timeout(Some(TIMEOUT)))
        .map_err(Failure::io("configuring a socket"))?;
    let mut request = Template::request(&Dialect::Idem, Phase::Replay, RESULT_BYTES);
    let mut checker = Checker::new(Phase::Replay, RESULT_BYTES);
    let (mut reader, mut reply) = (BufReader::new(&stream), vec![0; checker.reply_bytes()]);
    let number = |index: u64| (first + index) % OPERATIONS;
    let (mut sent, mut received) = (0, 0);
    loop {
        while sent < received + callers && (received == 0 || Instant::now() < end) {
            (&stream)
                .write_all(request.render(number(sent)))
                .map_err(Failure::io("sending a request"))?;
            sent += 1;
        }
        if received == sent {
            return Ok(received);
        }
        reader
            .read_exact(&mut reply)
            .map_err(Failure::io("receiving a reply"))?;
        checker.check(number(received), &reply)?;
        received += 1;
    }
}
