//! Connection floods, request floods and clients that never read, against the real binary.
//!
//! Memory stays bounded, no descriptor leaks, and the log says why a client was dropped. Well-behaved clients
//! get their replies.
//!
//! `IDEM_LONG=1` also requires that their p99 latency stays within twice its baseline. It also waits
//! for the 60-second timeouts.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

use std::io::Write;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use idem_testsuite::env::is_long;
use idem_testsuite::hostile::{Scenario, attack, window_pairs};
use idem_testsuite::process::IdemdOptions;
use idem_testsuite::process::client::encode_command;
use idem_testsuite::process::raise_open_files_limit;
use idem_testsuite::wait::wait_until;

const MIB: u64 = 1 << 20;

/// The duration of an attack that has no natural end. On a busy machine, it may need repeating to have its effect.
const ATTACK: Duration = Duration::from_millis(400);

/// Serializes the tests, because concurrent attacks would distort the measurements.
fn exclusive() -> MutexGuard<'static, ()> {
    static EXCLUSIVE: Mutex<()> = Mutex::new(());
    EXCLUSIVE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Peak resident bytes above `before`, since the peak was last reset.
fn grown(scenario: &Scenario, before: u64) -> u64 {
    scenario.probe().peak_bytes().saturating_sub(before)
}

#[test]
#[ignore = "needs 12,000 open files"]
fn ten_thousand_idle_connections() {
    const CONNECTIONS: usize = 10_000;
    let _exclusive = exclusive();
    let allowed = raise_open_files_limit();
    assert!(
        allowed >= 12_000,
        "this process may open {allowed} files, and 12000 are needed"
    );
    let options = IdemdOptions::default().option("maxclients", "11000");
    let mut scenario = Scenario::new("idle", &options);
    let descriptors = scenario.descriptors() + 8;
    let before = scenario.probe().resident_bytes();
    let connections = attack::idle_connections(scenario.server().address(), CONNECTIONS);
    let each = scenario.probe().resident_bytes().saturating_sub(before) / u64::try_from(CONNECTIONS).unwrap();
    println!("idle: {each} bytes per connection");
    assert!(each < 12 << 10, "an idle connection costs {each} bytes");
    assert!(scenario.info("connected_clients") > 10_000);
    drop(connections);
    scenario.wait_for_disconnects(descriptors);
    // The attackers connect, idle and disconnect within the measured window.
    let address = scenario.server().address();
    scenario.attack(|| {
        let connections = attack::idle_connections(address, CONNECTIONS / 5);
        std::thread::sleep(ATTACK);
        attack::close_all(connections);
    });
    // Measure again with all connections open.
    let connections = attack::idle_connections(address, CONNECTIONS);
    scenario.attack(|| std::thread::sleep(ATTACK));
    drop(connections);
    scenario.wait_for_disconnects(descriptors);
    scenario.finish();
}

#[test]
#[ignore = "slow, and floods the machine"]
fn fifty_thousand_connections_opened_and_dropped() {
    let _exclusive = exclusive();
    raise_open_files_limit();
    let mut scenario = Scenario::new("dropped", &IdemdOptions::default());
    let address = scenario.server().address();
    // Warm up, so that one-time allocations do not count as growth.
    attack::open_and_drop(address, 2000);
    scenario.wait_for_disconnects(scenario.descriptors() + 8);
    let (descriptors, before) = (scenario.descriptors() + 8, scenario.probe().resident_bytes());
    scenario.probe().reset_peak();
    let began = Instant::now();
    let mut made = 0;
    scenario.attack(|| made += attack::open_and_drop(address, 50_000 / window_pairs()));
    println!("dropped: {made} connections in {:?}", began.elapsed());
    assert!(made >= 45_000, "only {made} connections were accepted");
    scenario.wait_for_disconnects(descriptors);
    assert!(scenario.info("total_connections_received") >= made);
    assert_eq!(
        scenario.info("client_buffers_bytes").checked_div(1 << 20),
        Some(0)
    );
    let grown = grown(&scenario, before);
    println!("dropped: {grown} bytes peak growth");
    // The bound includes the bystanders' records and the buffers of concurrent connections.
    assert!(grown < 64 * MIB, "{grown} bytes");
    scenario.wait_for_log(&["closing client", "Protocol error"]);
    scenario.finish();
}

/// Stores a completed record of 4 MiB and returns the request that replays it.
fn big_replay(scenario: &Scenario) -> Vec<u8> {
    let mut client = scenario.client();
    client.ask("IDEM big BEGIN f o 604800000");
    let stored = client.call(&[b"IDEM", b"big", b"COMPLETE", b"f", b"o", &vec![b'r'; 4 << 20]]);
    assert_eq!(stored.unwrap().as_int(), Some(1));
    encode_command(&[b"IDEM", b"big", b"BEGIN", b"f", b"o", b"1000"])
}

/// The clients repeatedly request several times more than the 64 MiB that all buffers may hold.
#[test]
#[ignore = "slow, and floods the machine"]
fn many_clients_that_never_read_stay_within_client_buffers_total() {
    const LIMIT: u64 = 64 * MIB;
    let _exclusive = exclusive();
    let options = IdemdOptions::default().option("client-buffers-total", "64mb");
    let scenario = Scenario::new("unread-many", &options);
    let request = big_replay(&scenario);
    let (descriptors, before) = (scenario.descriptors() + 8, scenario.probe().resident_bytes());
    scenario.probe().reset_peak();
    for _ in 0..5 {
        let held = attack::never_read(scenario.server().address(), 64, &request);
        // The server may drop every client between two polls. Only full buffers cause that.
        scenario.wait_until("the buffers are half full", || {
            let held = scenario.info("client_buffers_bytes");
            assert!(held <= LIMIT + 8 * MIB, "{held} bytes are held");
            held > LIMIT / 2 || scenario.info("connected_clients") == 1
        });
        // Results from the disk fill the buffers slowly, so the clients must stay until the limit is reached.
        scenario.wait_for_log(&["client dropped", "client-buffers-total", "most memory"]);
        drop(held);
    }
    let grown = grown(&scenario, before);
    println!("unread-many: {} MiB peak growth", grown / MIB);
    // A result counts for its client only after its read. Up to 16 reads run at a time.
    let reading = scenario.info("results_on_disk").min(1) * 16 * 5 * MIB;
    assert!(grown < LIMIT + 48 * MIB + reading, "{grown} bytes");
    scenario.wait_for_disconnects(descriptors);
    scenario.finish();
}

/// Ten times a second, a new connection requests many large replays and reads none.
#[test]
#[ignore = "slow, and floods the machine"]
fn a_client_that_never_reads_replays_of_four_mib() {
    let _exclusive = exclusive();
    let mut scenario = Scenario::new("unread", &IdemdOptions::default());
    let request = big_replay(&scenario);
    let (descriptors, before) = (scenario.descriptors() + 8, scenario.probe().resident_bytes());
    scenario.probe().reset_peak();
    let address = scenario.server().address();
    scenario.attack(|| {
        let mut held = Vec::new();
        for _ in 0..4 {
            held.extend(attack::never_read(address, 1, &request));
            std::thread::sleep(ATTACK / 4);
        }
        attack::close_all(held);
    });
    let grown = grown(&scenario, before);
    println!("unread: {} MiB peak growth", grown / MIB);
    // A client that stalls long enough fills its output limit.
    assert!(grown < 4 * 80 * MIB, "{grown} bytes");
    scenario.wait_for_disconnects(descriptors);
    scenario.finish();
}

/// With the default limits, a few such clients fit. Each fills its output limit and is dropped ten seconds later.
#[test]
#[ignore = "slow, and floods the machine"]
fn a_client_that_never_reads_fills_its_limit_and_is_dropped() {
    const CLIENTS: usize = 2;
    let exclusive = exclusive();
    let scenario = Scenario::new("stuck", &IdemdOptions::default());
    let request = big_replay(&scenario);
    let before = scenario.probe().resident_bytes();
    scenario.probe().reset_peak();
    let held = attack::never_read(scenario.server().address(), CLIENTS, &request);
    assert_eq!(held.len(), CLIENTS);
    scenario.wait_until("the buffers are full", || {
        scenario.info("client_buffers_bytes") > u64::try_from(CLIENTS).unwrap() * 64 * MIB
    });
    let grown = grown(&scenario, before);
    // Each client buffers 64 MiB, plus a partly sent reply and the reply that exceeds the limit.
    assert!(grown < 2 * 80 * MIB, "{grown} bytes");
    // The rest only waits for the server's timers, which disturbs no measurement.
    drop(exclusive);
    if is_long() {
        let timeout = Duration::from_secs(90);
        scenario.wait_with_timeout(timeout, "the clients are dropped", || {
            let log = scenario.server().stderr();
            let reason = "the client read nothing for 10 seconds";
            log.matches(reason).count() == CLIENTS
        });
        scenario.wait_until("their buffers are freed", || {
            scenario.info("client_buffers_bytes") < MIB
        });
    }
    scenario.finish();
}

#[test]
#[ignore = "slow, and floods the machine"]
fn clients_that_stall_in_the_middle_of_a_command() {
    const CLIENTS: usize = 400;
    const HELD: usize = 64 << 10;
    let _exclusive = exclusive();
    raise_open_files_limit();
    let mut scenario = Scenario::new("half", &IdemdOptions::default());
    let (address, descriptors) = (scenario.server().address(), scenario.descriptors() + 8);
    // Each client declares 16 MiB. Memory must depend only on the bytes received.
    let half = [
        b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$16777216\r\n".as_slice(),
        &vec![b'x'; HELD],
    ]
    .concat();
    let before = scenario.probe().resident_bytes();
    scenario.probe().reset_peak();
    let mut silent = Vec::new();
    for number in 0..CLIENTS {
        let mut stream = attack::connect(address, number).unwrap();
        stream.write_all(&half).unwrap();
        silent.push(stream);
    }
    let began = Instant::now();
    scenario.wait_until("all bytes have arrived", || {
        scenario.info("client_buffers_bytes") >= u64::try_from(CLIENTS * HELD).unwrap()
    });
    let grown = grown(&scenario, before);
    println!("half: {} KiB per client", grown / 1024 / 400);
    assert!(
        grown < 3 * u64::try_from(CLIENTS * HELD).unwrap(),
        "{grown} bytes"
    );
    scenario.attack(|| std::thread::sleep(ATTACK));
    if is_long() {
        // Trickling bytes does not reset the timeout, which counts from the start of the command.
        let timeout = Duration::from_secs(90);
        scenario.wait_with_timeout(timeout, "the clients are dropped", || {
            for stream in &mut silent {
                let _ = stream.write_all(b"x");
            }
            scenario.info("connected_clients") == 1
        });
        assert!(began.elapsed() > Duration::from_secs(50), "{:?}", began.elapsed());
        scenario.wait_for_log(&["client dropped", "a command stayed unfinished for 60 seconds"]);
    }
    drop(silent);
    scenario.wait_for_disconnects(descriptors);
    scenario.finish();
}

#[test]
#[ignore = "slow, and floods the machine"]
fn slow_readers_beside_fast_ones() {
    let _exclusive = exclusive();
    let options = IdemdOptions::default().option("client-output-buffer-limit", "2mb");
    let mut scenario = Scenario::new("slow", &options);
    let mut client = scenario.client();
    client.call(&[b"SET", b"value", &vec![b'v'; 256 << 10]]).unwrap();
    let before = scenario.probe().resident_bytes();
    scenario.probe().reset_peak();
    let address = scenario.server().address();
    let request = encode_command(&[b"GET", b"value"]);
    scenario.attack(|| attack::read_slowly(address, 4, &request, ATTACK));
    let grown = grown(&scenario, before);
    println!("slow: {} MiB peak growth", grown / MIB);
    // Each client buffers at most 2 MiB plus one reply. Buffers grow by doubling, and the allocator retains some memory.
    assert!(grown < 32 * MIB, "{grown} bytes");
    scenario.finish();
}

#[test]
#[ignore = "slow, and floods the machine"]
fn a_flood_of_protocol_errors() {
    let _exclusive = exclusive();
    let mut scenario = Scenario::new("protocol-errors", &IdemdOptions::default());
    let (address, descriptors) = (scenario.server().address(), scenario.descriptors() + 8);
    let mut made = 0;
    scenario.attack(|| {
        wait_until("over 100 connections were made", || {
            made += attack::send_and_reconnect(address, b"*1\r\n$x\r\n", ATTACK);
            made > 100
        });
    });
    println!("protocol-errors: {made} connections");
    scenario.wait_for_log(&["closing client", "Protocol error: invalid bulk length"]);
    scenario.wait_for_disconnects(descriptors);
    scenario.finish();
}

/// The time slice of a connection is bounded, even when it always has more commands.
#[test]
#[ignore = "slow, and floods the machine"]
fn clients_that_send_without_a_pause() {
    let _exclusive = exclusive();
    let mut scenario = Scenario::new("greedy", &IdemdOptions::default());
    let address = scenario.server().address();
    let commands = encode_command(&[b"GET", b"nothing", b"and", b"wrong"]).repeat(1000);
    let mut sent = 0;
    scenario.attack(|| {
        wait_until("over 1 MiB was sent", || {
            sent += attack::send_without_pause(address, 2, &commands, ATTACK);
            sent > MIB
        });
    });
    println!("greedy: {} MiB of commands", sent / MIB);
    let value = encode_command(&[b"NOSUCH", &vec![b'x'; 8 << 20]]);
    scenario.attack(|| _ = attack::send_without_pause(address, 2, &value, ATTACK));
    scenario.finish();
}

#[test]
#[ignore = "slow, and floods the machine"]
fn commands_of_a_million_arguments() {
    let _exclusive = exclusive();
    let mut scenario = Scenario::new("million", &IdemdOptions::default());
    let address = scenario.server().address();
    let mut command = b"*1048576\r\n$6\r\nNOSUCH\r\n".to_vec();
    command.extend(b"$1\r\na\r\n".repeat(1_048_575));
    let before = scenario.probe().resident_bytes();
    scenario.probe().reset_peak();
    let flood = || attack::send_without_pause(address, 1, &command, ATTACK);
    // The bystanders come later, because their records grow with each repeated measurement.
    let sent: u64 = (0..window_pairs()).map(|_| flood()).sum();
    println!("million: {} MiB of commands", sent / MIB);
    let grown = grown(&scenario, before);
    println!("million: {} MiB peak growth", grown / MIB);
    assert!(grown < 64 * MIB, "{grown} bytes");
    scenario.attack(|| _ = flood());
    scenario.finish();
}

/// Tests the measurement itself: it must detect a server that is stopped half of the time.
#[test]
#[ignore = "needs an idle machine; run it with IDEM_LONG=1"]
fn gate_the_measurement_detects_pauses() {
    use rustix::process::{Pid, Signal, kill_process};
    let _exclusive = exclusive();
    let mut scenario = Scenario::new("pauses", &IdemdOptions::default());
    let pid = Pid::from_raw(i32::try_from(scenario.server().pid()).unwrap()).unwrap();
    let mut pauses = || {
        for _ in 0..4 {
            kill_process(pid, Signal::STOP).unwrap();
            std::thread::sleep(Duration::from_millis(60));
            kill_process(pid, Signal::CONT).unwrap();
            std::thread::sleep(Duration::from_millis(60));
        }
    };
    let found = (0..4).any(|_| scenario.measure(window_pairs(), &mut pauses).is_err());
    assert!(
        found,
        "the measurement missed a server that was stopped half of the time"
    );
    scenario.finish();
}
