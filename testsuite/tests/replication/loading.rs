//! A loading server replies `LOADING` and keeps its connections. A restart inside the process frees the old data.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;

use idem_protocol::command;
use idem_testsuite::files;
use idem_testsuite::process::Daemon;
use idem_testsuite::process::{Client, Strace};
use idem_testsuite::wait::{TIMEOUT, wait_until};
use rustix::process::{Pid, Signal, kill_process};

use crate::replication::fixture::{
    Node, asynchronous, is_loading, leave_behind, options, quick_or_long, receive, send, text,
};

const REPLICA_FIELDS: [&str; 3] = ["loading:1", "role:slave", "slave_priority:0"];

/// A node that has not started yet, and whose only user is `app`.
fn node_with_login() -> Node {
    let mut node = Node::new("loading", options());
    let users = node.dir.path().join("users.acl");
    fs::write(&users, "user app on >secret ~* &* +@all\n").unwrap();
    node.options = node
        .options
        .clone()
        .option("users-file", users)
        .login("app", "secret");
    node
}

#[track_caller]
fn ask(client: &mut Client, commands: &str) -> String {
    let count = send(client, commands);
    receive(client, count).replace(
        " The server is loading its data; the command was not executed. Retry later.",
        "",
    )
}

fn wait_until_loading(node: &Node) {
    wait_until("the server is loading", || {
        node.try_ask("INFO")
            .is_some_and(|info| info.contains("\nloading:1"))
    });
}

/// Starts a server whose first read of the log blocks until [`kill_tracer`].
fn hold_the_start(node: &Node) -> Daemon {
    let words = "strace -D -f -o /dev/null -e trace=pread64 -e inject=pread64:delay_enter=60s -P";
    let mut strace: Vec<_> = words.split(' ').map(OsString::from).collect();
    strace.push(files::segments(&node.data).remove(0).into());
    let process = node.start_without_waiting_with(&node.options.clone().through(strace));
    wait_until_loading(node);
    process
}

fn kill_tracer(process: &Daemon) {
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid())).unwrap();
    let tracer = status.lines().find_map(|line| line.strip_prefix("TracerPid:"));
    let tracer = Pid::from_raw(tracer.unwrap().trim().parse().unwrap()).unwrap();
    kill_process(tracer, Signal::KILL).unwrap();
}

/// Starts a new replica of a primary that is not running.
fn hold_the_first_copy(node: &Node, primary: &Node) -> Daemon {
    let options = node
        .options
        .clone()
        .option("replicaof", primary.address.to_string());
    let process = node.start_without_waiting_with(&options);
    wait_until_loading(node);
    process
}

/// Starts a snapshot whose rename blocks until the result is dropped. A restart inside the process waits for it.
fn hold_a_snapshot(node: &Node) -> Strace {
    let log = node.dir.path().join("trace");
    let delay = "?rename,?renameat,renameat2:delay_enter=60s";
    let strace = Strace::attach_thread(node.server().pid(), "housekeeping", &log, &[delay]);
    assert_eq!(node.ask("BGSAVE"), "Background saving started");
    wait_until("the snapshot is being renamed", || {
        fs::read_to_string(&log).unwrap().contains("rename")
    });
    strace
}

/// Makes `replica`, which was [left behind](leave_behind), copy `primary`, and waits until its old run has closed the log.
fn begin_resync(replica: &Node, primary: &Node) {
    let stops = || replica.server().stderr().matches("the log is clean").count();
    let before = stops();
    replica.follow(primary.address);
    wait_until("the old run has ended", || stops() > before);
}

/// Sends every command and subcommand with dummy arguments. Returns the commands that did not get `LOADING`.
fn send_every_command(node: &Node) -> String {
    let mut running = BTreeSet::new();
    for spec in command::all().iter().filter(|spec| spec.name != "shutdown") {
        let subcommands = spec.subcommands.iter().map(|sub| (Some(sub.name()), sub.arity));
        for (subcommand, arity) in subcommands.chain([(None, spec.arity)]) {
            let mut words = vec!["1"; arity.unsigned_abs().into()];
            words[0] = spec.name;
            if let Some(name) = subcommand {
                // `IDEM HELP` has no key before its action.
                let at = usize::from(spec.subcommand_at).min(words.len() - 1);
                words[at] = name;
            }
            let args: Vec<_> = words.iter().map(|word| word.as_bytes()).collect();
            let reply = node.client().call(&args);
            let reply = reply.unwrap_or_else(|error| panic!("{words:?}: {error}"));
            let is_refused = reply.as_error().is_some_and(|error| {
                // The dummy argument is no valid subcommand.
                error.contains("LOADING") || (subcommand.is_none() && !spec.subcommands.is_empty())
            });
            if !is_refused {
                running.insert(spec.name);
            }
        }
    }
    Vec::from_iter(running).join(" ")
}

/// Checks a loading server. After `finish`, its database 5 must have the key `k` with the value `v`.
fn check_loading(node: &Node, fields: &[&str], finish: impl FnOnce()) {
    let client = &mut Client::connect(node.address).unwrap();
    for command in ["PING", "GET k"] {
        assert!(ask(client, command).starts_with("-NOAUTH"), "{command}");
    }
    assert_eq!(ask(client, "AUTH app secret; SELECT 5"), "OK; OK");
    assert!(ask(client, "HELLO 2").contains("proto :2"));
    for command in ["PING", "GET k", "IDEM op BEGIN f o 1000", "SAVE"] {
        assert_eq!(ask(client, command), "-LOADING", "{command}");
    }
    let info = ask(client, "INFO everything");
    for field in fields {
        assert!(info.lines().any(|line| line == *field), "no {field} in {info}");
    }
    assert_eq!(
        send_every_command(node),
        "auth client command config discard hello info multi quit reset select"
    );
    let transaction = &mut node.client();
    assert_eq!(ask(transaction, "MULTI; GET k"), "OK; -LOADING");

    let watcher = &mut node.client();
    assert_eq!(ask(watcher, "WATCH k"), "-LOADING");
    finish();
    wait_until("the load ends", || !is_loading(&text(&client.ask("PING"))));
    assert_eq!(ask(client, "ACL WHOAMI; GET k"), "app; v");
    // The rest of a transaction must not run without its first commands.
    assert!(ask(transaction, "GET k; EXEC").starts_with("QUEUED; -EXECABORT"));
    // Nor may it run without its WATCH.
    let [unguarded, next] = [(); 2].map(|()| ask(watcher, "MULTI; PING; EXEC"));
    assert!(
        !unguarded.contains("PONG") && next.contains("PONG"),
        "{unguarded}, {next}"
    );
}

#[test]
#[ignore = "needs strace"]
fn a_starting_server_replies_loading() {
    let mut node = node_with_login();
    node.start();
    node.ask("SELECT 5; SET k v");
    node.kill();
    let process = hold_the_start(&node);
    check_loading(&node, &["loading:1", "role:master"], || kill_tracer(&process));
}

#[test]
fn a_replica_replies_loading_during_its_first_copy() {
    let mut primary = Node::primary(options());
    primary.ask("SELECT 5; SET k v");
    primary.stop();
    let replica = node_with_login();
    let _process = hold_the_first_copy(&replica, &primary);
    check_loading(&replica, &REPLICA_FIELDS, || primary.start());
}

#[test]
#[ignore = "needs strace"]
fn a_replica_replies_loading_during_a_restart_inside_the_process() {
    let primary = Node::primary(asynchronous());
    let mut replica = node_with_login();
    replica.options = replica
        .options
        .clone()
        .option("replicaof", primary.address.to_string());
    replica.start();
    leave_behind(&replica, &primary);
    primary.ask("SELECT 5; SET k v");
    let snapshot = hold_a_snapshot(&replica);
    let client_id = || replica.client().ask("CLIENT ID").as_int().unwrap();
    let old_id = client_id();
    begin_resync(&replica, &primary);
    assert!(client_id() > old_id);
    check_loading(&replica, &REPLICA_FIELDS, || drop(snapshot));

    leave_behind(&replica, &primary);
    let snapshot = hold_a_snapshot(&replica);
    begin_resync(&replica, &primary);
    let mut client = replica.client();
    send(&mut client, "SHUTDOWN");
    wait_until("the server abandons the load", || {
        replica.server().stderr().contains("stopped while")
    });
    // A process cannot finish its exit while strace holds one of its threads.
    drop(snapshot);
    assert_eq!(replica.server().wait_exit(TIMEOUT).code(), Some(0));
}

#[test]
fn shutdown_and_sigterm_end_a_loading_server() {
    let (node, primary) = (node_with_login(), Node::new("primary", options()));
    let shutdown = |_: &Daemon| assert!(node.client().call(&[b"SHUTDOWN"]).is_err());
    let ends: [&dyn Fn(&Daemon); 2] = [&shutdown, &|process| process.signal(Signal::TERM)];
    for end in ends {
        let process = hold_the_first_copy(&node, &primary);
        end(&process);
        assert_eq!(process.wait_exit(TIMEOUT).unwrap().code(), Some(0));
    }
}

/// Adds `mib` MiB of data in values of 1 KiB.
fn write_mib(primary: &Node, mib: u64) {
    let (mut client, value) = (primary.client(), "x".repeat(1024));
    for batch in 0..mib {
        client.ask("MULTI");
        for n in 0..1024 {
            client.ask(&format!("SET data:{batch}:{n} {value}"));
        }
        assert_eq!(client.ask("EXEC").as_items().map(<[_]>::len), Some(1024));
    }
}

#[test]
#[ignore = "needs strace"]
fn ten_full_resyncs_leave_the_resident_memory_flat() {
    let mib = quick_or_long(6, 200);
    let primary = &Node::primary(asynchronous());
    write_mib(primary, mib);
    let replica = Node::replica(primary.address, asynchronous());
    let mut series = vec![replica.number("used_memory_rss") >> 20];
    for _ in 0..10 {
        leave_behind(&replica, primary);
        let snapshot = hold_a_snapshot(&replica);
        let mut half_sent = replica.client();
        half_sent.send_raw(b"*2\r\n$3\r\nGET\r\n$100\r\nhalf").unwrap();
        begin_resync(&replica, primary);
        drop(snapshot);
        replica.catch_up(primary);
        series.push(replica.number("used_memory_rss") >> 20);
    }
    let peak = replica.number("used_memory_rss_peak") >> 20;
    println!("resident MiB: {series:?}, peak {peak}");
    // Each retained keyspace adds at least `mib`. The allocator's own variation stays below 32 MiB.
    assert!(peak < series[0] + mib.max(32), "{series:?}, peak {peak}");
}
