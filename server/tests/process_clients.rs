//! Client limits, slow readers and reply order on the real binary.
//!
//! The `hostile_*` tests in `testsuite` cover malformed requests and connection floods.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use crate::support::{Client, TIMEOUT, connect, encode, options, start, wait};
use idem_harness::nodes::Node;
use idem_harness::process::Probe;
use idem_harness::wait::wait_until;
use rustix::process::Signal;

#[test]
fn a_client_beyond_maxclients_is_rejected() {
    let server = start(options().option("maxclients", "2"));
    let mut first = connect(&server);
    let mut second = connect(&server);
    first.check("PING", "+PONG\r\n");
    second.check("PING", "+PONG\r\n");
    let mut third = connect(&server);
    third.send(b"PING\r\n");
    assert_eq!(third.rest(), b"-ERR max number of clients reached\r\n");
    assert_eq!(first.info("rejected_connections"), "1");
    wait_until("the third client is gone", || {
        first.info("connected_clients") == "2"
    });
    second.check("QUIT", "+OK\r\n");
    assert_eq!(second.rest(), b"");
    // The client cannot see when the server frees the connection slot, so it retries.
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut third = connect(&server);
        third.send(b"PING\r\n");
        if third.line() == "+PONG" {
            break;
        }
        assert!(Instant::now() < deadline, "the connection slot was not freed");
    }
}

/// Most libraries write a whole command before they read. 20 MiB do not fit into the socket buffers.
#[test]
fn a_client_that_writes_a_whole_oversized_command_gets_the_error() {
    let server = start(options().option("requirepass", "secret"));
    let (long, longest) = (vec![b'x'; 20 << 20], vec![b'x'; 16 << 20]);
    let cases = [
        (
            encode(&[b"SET", b"k", &long]),
            "invalid bulk length; an argument may have at most 16777216 bytes (proto-max-bulk-len)",
        ),
        (
            encode(&[b"DEL", &longest, &longest, &longest]),
            "the command exceeds client-query-buffer-limit (33554432 bytes)",
        ),
    ];
    for (command, error) in cases {
        let mut client = connect(&server);
        client.check("AUTH secret", "+OK\r\n");
        client.0.write_all(&command).unwrap();
        assert_eq!(client.line(), format!("-ERR Protocol error: {error}"));
        assert_eq!(client.rest(), b"");
        assert!(connect(&server).0.write_all(&command).is_err(), "before login");
    }
}

#[test]
fn a_silent_client_loses_its_slot_after_an_oversized_command() {
    let server = start(options());
    let mut client = connect(&server);
    client.send(b"*1\r\n$99999999\r\n");
    assert!(client.line().contains("proto-max-bulk-len"));
    let mut other = connect(&server);
    let deadline = Instant::now() + TIMEOUT;
    while other.info("connected_clients") != "1" {
        assert!(Instant::now() < deadline, "the connection slot was not freed");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_command_over_the_query_limit_closes_the_connection() {
    let server = start(
        options()
            .option("proto-max-bulk-len", "64kb")
            .option("client-query-buffer-limit", "256kb"),
    );
    let mut client = connect(&server);
    // Each argument is within its limit, but their sum exceeds the query limit.
    let argument = vec![b'x'; 60 << 10];
    client.send(b"*11\r\n$3\r\nDEL\r\n");
    for _ in 0..10 {
        let _ = client.0.write_all(&encode(&[&argument])[4..]);
    }
    let rest = String::from_utf8(client.rest()).unwrap();
    assert_eq!(
        rest,
        "-ERR Protocol error: the command exceeds client-query-buffer-limit (262144 bytes)\r\n"
    );
    server.wait_for_log("client-query-buffer-limit");
    let mut client = connect(&server);
    client.command(&[b"SET", b"k", &argument]);
    client.expect(b"+OK\r\n");
    assert_eq!(client.info("client_query_buffer_limit_disconnections"), "1");
}

/// Three clients share one wait: a silent one above the limit, a slow one above it, and a silent one below it.
#[test]
fn only_a_client_that_reads_nothing_at_the_output_limit_is_dropped() {
    const VALUE_BYTES: usize = 8 << 20;
    let server = start(options().option("client-output-buffer-limit", "9mb"));
    let [mut client, mut silent, mut slow, mut below] = [(); 4].map(|()| connect(&server));
    client.command(&[b"SET", b"big", &vec![b'x'; VALUE_BYTES]]);
    client.expect(b"+OK\r\n");
    // A fixed receive buffer keeps the steps of the TCP window small.
    socket2::SockRef::from(&slow.0)
        .set_recv_buffer_size(64 << 10)
        .unwrap();
    slow.send(b"MGET big big\r\nQUIT\r\n");
    below.send(b"GET big\r\nSET below 1\r\n");
    let began = Instant::now();
    silent.send(b"GET big\r\nGET big\r\nGET big\r\nSET above 1\r\n");
    while client.info("client_output_buffer_limit_disconnections") == "0" {
        assert!(began.elapsed() < 2 * TIMEOUT, "the silent client was not dropped");
        // At this pace, the kernel does not report the server's socket as writable.
        slow.0.read_exact(&mut [0; 16 << 10]).unwrap();
        std::thread::sleep(Duration::from_millis(250));
    }
    assert!(began.elapsed() >= Duration::from_secs(10));
    let line = server.wait_for_log("client-output-buffer-limit, and the client read nothing for 10 seconds");
    assert!(
        line.contains(&silent.0.local_addr().unwrap().to_string()),
        "{line}"
    );
    assert!(silent.rest().len() < 3 * VALUE_BYTES);
    client.check("MGET below above", "*2\r\n$1\r\n1\r\n$-1\r\n");
    assert_eq!(below.bulk().len(), VALUE_BYTES);
    assert!(slow.rest().ends_with(b"x\r\n+OK\r\n"));
}

#[test]
fn a_client_that_reads_while_it_writes_may_exceed_all_limits() {
    const COMMANDS: usize = 300;
    let server = start(
        options()
            .option("client-output-buffer-limit", "16kb")
            .option("client-query-buffer-limit", "128kb")
            .option("proto-max-bulk-len", "128kb")
            .option("client-buffers-total", "2mb"),
    );
    let mut reader = connect(&server);
    let mut writer = Client(reader.0.try_clone().unwrap());
    let value = |index: usize| format!("{index:010}").repeat(10_000);
    std::thread::scope(|scope| {
        scope.spawn(|| (0..COMMANDS).for_each(|index| writer.command(&[b"ECHO", value(index).as_bytes()])));
        assert!((0..COMMANDS).all(|index| reader.bulk() == value(index)));
    });
}

/// A server that waited for the slow reader would have to drop it first, and its replies would not resume.
#[test]
fn a_slow_reader_does_not_delay_other_clients() {
    // On a slow disk, 200 syncs could outlast the ten seconds that the slow reader gets. This node's data is in memory.
    let server = idem_harness::nodes::Node::primary(options());
    let mut fast = connect(&server);
    fast.command(&[b"SET", b"big", &vec![b'x'; 1 << 20]]);
    fast.expect(b"+OK\r\n");
    let probe = Probe::new(server.server().pid());
    let before = probe.resident_bytes();
    let slow = connect(&server);
    slow.0.set_nonblocking(true).unwrap();
    let get = encode(&[b"GET", b"big"]).repeat(1000);
    // Request a gigabyte and read nothing.
    let mut stream: &TcpStream = &slow.0;
    let _ = stream.write(&get);
    for key in 0..200 {
        fast.check(&format!("SET k{key} v"), "+OK\r\n");
    }
    let grown = probe.resident_bytes().saturating_sub(before);
    assert!(grown < 96 << 20, "{grown} bytes for a client that does not read");
    // The replies resume once the client reads.
    slow.0.set_nonblocking(false).unwrap();
    let mut slow = slow;
    let asked = get.len() / encode(&[b"GET", b"big"]).len();
    for _ in 0..asked.min(40) {
        assert_eq!(slow.bulk().len(), 1 << 20);
    }
}

#[test]
fn client_buffers_total_drops_the_largest_client() {
    let server = start(options().option("client-buffers-total", "4mb"));
    let mut clients: Vec<Client> = (0..8).map(|_| connect(&server)).collect();
    // Seven incomplete commands of 400 KiB stay below the limit. The eighth, of 3 MiB, exceeds it.
    for (index, client) in clients.iter_mut().enumerate() {
        let bytes = if index == 7 { 3 << 20 } else { 400 << 10 };
        client.send(b"*2\r\n$3\r\nGET\r\n$16000000\r\n");
        let _ = client.0.write_all(&vec![b'x'; bytes]);
    }
    let line = server.wait_for_log("client dropped");
    assert!(
        line.contains("client-buffers-total") && line.contains("used the most memory"),
        "{line}"
    );
    assert_eq!(clients[7].rest(), b"");
    connect(&server).check("PING", "+PONG\r\n");
}

#[test]
fn an_idle_client_is_closed_and_a_busy_one_is_not() {
    let server = start(options().option("timeout", "1"));
    let mut idle = connect(&server);
    idle.check("PING", "+PONG\r\n");
    let mut busy = connect(&server);
    idle.0.set_nonblocking(true).unwrap();
    let deadline = Instant::now() + TIMEOUT;
    let mut byte = [0];
    while idle
        .0
        .peek(&mut byte)
        .is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    {
        busy.check("PING", "+PONG\r\n");
        assert!(Instant::now() < deadline, "the idle client was not closed");
    }
    busy.check("PING", "+PONG\r\n");
    server.wait_for_log("idle for longer than timeout");
}

#[test]
fn pipelines_keep_their_order_however_they_are_split() {
    let server = start(options());
    let mut commands = Vec::new();
    let mut expected = Vec::new();
    for index in 0..300 {
        let (key, value) = (format!("k{}", index % 7), format!("v{index}"));
        commands.extend(encode(&[b"SET", key.as_bytes(), value.as_bytes()]));
        commands.extend(encode(&[b"GET", key.as_bytes()]));
        commands.extend(encode(&[b"NOSUCH", key.as_bytes()]));
        commands.extend(format!("ECHO {index}\r\n\r\n").as_bytes());
        expected.extend(format!("+OK\r\n${}\r\n{value}\r\n", value.len()).as_bytes());
        expected.extend(
            format!("-ERR unknown command 'NOSUCH', with args beginning with: '{key}' \r\n").as_bytes(),
        );
        let index = index.to_string();
        expected.extend(format!("${}\r\n{index}\r\n", index.len()).as_bytes());
    }
    for piece in [1, 2, 7, 100, 4096, commands.len()] {
        let mut client = connect(&server);
        // Sending everything byte by byte would be slow, and a prefix covers the same code.
        let end = if piece == 1 { 2000 } else { commands.len() };
        for part in commands[..end].chunks(piece) {
            client.send(part);
        }
        client.send(&commands[end..]);
        client.expect(&expected);
    }
}

#[test]
fn a_half_closed_client_still_gets_its_replies() {
    let server = start(options());
    let mut client = connect(&server);
    client.send(b"SET k v\r\nGET k\r\nPING");
    client.finish();
    assert_eq!(client.rest(), b"+OK\r\n$1\r\nv\r\n");
}

#[test]
fn many_clients_share_syncs() {
    let server = start(options());
    let address = server.address;
    let threads: Vec<_> = (0..16)
        .map(|thread| {
            std::thread::spawn(move || {
                let mut client = Client::connect(address);
                for index in 0..50 {
                    client.check(
                        &format!("IDEM {thread}:{index} BEGIN f o 60000"),
                        "*1\r\n$8\r\nacquired\r\n",
                    );
                    client.check(&format!("IDEM {thread}:{index} COMPLETE f o r"), ":1\r\n");
                }
            })
        })
        .collect();
    for thread in threads {
        thread.join().unwrap();
    }
    let mut client = connect(&server);
    assert_eq!(client.info("idem_completed"), "800");
    assert_eq!(client.info("wal_lsn"), client.info("wal_synced_lsn"));
    let syncs: u64 = client.info("wal_syncs").parse().unwrap();
    assert!((1..1600).contains(&syncs), "{syncs} syncs for 1600 changes");
    assert!(client.info("wal_sync_usec_max").parse::<u64>().unwrap() >= 1);
}

#[test]
fn values_larger_than_a_segment_survive_a_kill() {
    let mut server = start(options());
    let mut client = connect(&server);
    for (key, bytes) in [
        ("a", 3 << 20),
        ("b", 100),
        ("c", (1 << 20) - 4096),
        ("d", 9 << 20),
    ] {
        client.command(&[b"SET", key.as_bytes(), &vec![key.as_bytes()[0]; bytes]]);
        client.expect(b"+OK\r\n");
        client.check(&format!("STRLEN {key}"), &format!(":{bytes}\r\n"));
    }
    server.kill_and_start();
    let mut client = connect(&server);
    client.check("STRLEN a", ":3145728\r\n");
    client.check("STRLEN d", ":9437184\r\n");
    client.check("DBSIZE", ":4\r\n");
}

/// A time slice is limited by duration as well as by the number of commands.
#[test]
fn a_pipeline_of_slow_commands_yields_to_other_clients() {
    const COMMANDS: usize = 100;
    let server = start(options());
    let mut clients = [connect(&server), connect(&server)];
    let fill = (0..20_000).flat_map(|key| encode(&[b"SET", format!("key:{key}").as_bytes(), b"v"]));
    clients[0].send(&fill.collect::<Vec<u8>>());
    (0..20_000).for_each(|_| assert_eq!(clients[0].line(), "+OK"));
    clients[1].command(&[b"PING"]);
    assert_eq!(clients[1].line(), "+PONG");

    let scan: [&[u8]; 6] = [b"SCAN", b"0", b"COUNT", b"10000", b"MATCH", b"nothing"];
    let increment = encode(&[b"INCR", b"n"]);
    let pipeline = [&increment[..], &encode(&scan).repeat(COMMANDS), &increment].concat();
    // The server finds both pipelines when it continues, so the speed of this thread does not matter.
    server.server().signal(Signal::STOP);
    clients.iter_mut().for_each(|client| client.send(&pipeline));
    server.resume();
    let mut first_replies = clients.each_mut().map(Client::line);
    first_replies.sort();
    assert_eq!(
        first_replies,
        [":1", ":2"],
        "a client waited for a whole pipeline"
    );
}

/// redis-py sends pipelines this way.
#[test]
fn a_client_may_write_a_whole_pipeline_before_it_reads() {
    // The requests do not fit into the query buffer, so the server must buffer the replies.
    let server = start(
        options()
            .option("client-query-buffer-limit", "2mb")
            .option("proto-max-bulk-len", "1mb"),
    );
    let mut client = connect(&server);
    let value = vec![b'v'; 10_000];
    client.send(&encode(&[b"ECHO", &value]).repeat(6000));
    assert!((0..6000).all(|_| client.bulk().as_bytes() == value));
    let (set, get) = (encode(&[b"SET", b"key", &value]), encode(&[b"GET", b"key"]));
    let replies = [b"+OK\r\n$10000\r\n", value.as_slice(), b"\r\n"].concat();
    const PAIRS: usize = 1200;
    client.send(&[set, get].concat().repeat(PAIRS));
    for _ in 0..PAIRS {
        client.expect(&replies);
    }
    // The same with replies that are much larger than their requests.
    client.send(&encode(&[b"GET", b"key"]).repeat(10_000));
    let reply = [b"$10000\r\n", value.as_slice(), b"\r\n"].concat();
    for _ in 0..10_000 {
        client.expect(&reply);
    }
}

/// A pipeline of `count` INCRs. Each comes with 100 kB of request and of reply, to fill the socket buffers.
fn increments(count: usize) -> Vec<u8> {
    [encode(&[b"INCR", b"n"]), encode(&[b"ECHO", &vec![b'v'; 100_000]])]
        .concat()
        .repeat(count)
}

/// Reads to the end and counts the INCR replies. A TCP reset fails the test.
fn answered_increments(mut client: Client) -> usize {
    let mut replies = String::new();
    client.0.read_to_string(&mut replies).unwrap();
    replies.lines().filter(|line| line.starts_with(':')).count()
}

#[test]
fn a_pipeline_gets_its_replies_when_a_request_in_its_middle_closes_the_connection() {
    let server = start(options());
    for last in ["*x\r\n", "QUIT\r\n"] {
        let mut client = connect(&server);
        client.send(&[increments(150), last.into(), increments(400)].concat());
        assert_eq!(answered_increments(client), 150);
    }
}

/// The replies wait in the kernel, in the output buffer, or at the output limit.
#[test]
fn shutdown_in_the_middle_of_a_pipeline_answers_every_executed_command() {
    for (count, limit) in [(5, "64mb"), (150, "64mb"), (150, "1mb")] {
        let mut server = start(options().option("client-output-buffer-limit", limit));
        let mut client = connect(&server);
        let pipeline = increments(count + 400);
        client.check("INCR n", ":1\r\n");
        let (before, after) = pipeline.split_at(count * 100_000);
        client.send(before);
        server.server().sigterm();
        server.wait_for_log("stopping");
        client.send(after);
        let answered = answered_increments(client);
        wait(server.server().daemon()).check(0, &["the log is clean"]);
        server.options = server.options.clone().without("client-output-buffer-limit");
        server.start();
        connect(&server).check("DECR n", &format!(":{answered}\r\n"));
    }
}

/// Begins a shutdown, and returns a client that has not read the replies of its five increments.
fn stop_with_unread_replies(server: &Node) -> Client {
    let mut client = connect(server);
    let mut idle = connect(server);
    idle.check("PING", "+PONG\r\n");
    client.send(&[increments(5), "CLIENT SETNAME done\r\n".into()].concat());
    // The name shows that the whole pipeline has run.
    let begun = Instant::now();
    let mut list = String::new();
    while !list.contains("name=done") {
        assert!(
            begun.elapsed() < Duration::from_secs(60),
            "the pipeline did not run"
        );
        let mut observer = connect(server);
        observer.send(b"CLIENT LIST\r\nQUIT\r\n");
        list.clear();
        observer.0.read_to_string(&mut list).unwrap();
    }
    server.server().sigterm();
    assert_eq!(answered_increments(idle), 0);
    client
}

#[test]
fn a_late_command_during_shutdown_does_not_drop_the_replies_in_the_kernel() {
    let server = start(options());
    let mut client = stop_with_unread_replies(&server);
    client.send(b"PING\r\n");
    assert_eq!(answered_increments(client), 5);
    wait(server.server().daemon()).check(0, &["the log is clean"]);
}

/// After its stall, the server can find all replies transmitted, and close the socket before it has seen the command.
#[test]
fn a_late_command_that_the_server_never_reads_does_not_reset_the_connection() {
    const STALL: Duration = Duration::from_millis(100);
    let server = start(options());
    let mut client = stop_with_unread_replies(&server);
    server.server().signal(Signal::STOP);
    std::thread::sleep(STALL);
    client.send(b"PING\r\n");
    let reader = std::thread::spawn(|| answered_increments(client));
    std::thread::sleep(STALL);
    server.resume();
    assert_eq!(reader.join().unwrap(), 5);
    wait(server.server().daemon()).check(0, &["the log is clean"]);
}
