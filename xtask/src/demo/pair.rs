//! The promise on a primary and its replica: a completion is one record in both logs, and is never recovered in halves.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use idem_harness::nodes::Node;
use idem_harness::process::tear;
use idem_protocol::resp::value::Value;

use super::client::{TIMEOUT, bulks, call, expect, format_command};
use super::output::{say, title};
use super::server::{self, connect};
use super::walctl::Walctl;
use crate::failure::Failure;

const FINGERPRINT: &str = "sha256:9f86d081";
const DAY_MS: &str = "86400000";
/// The torn write stops after this many bytes, which is in the middle of its record.
const TORN_BYTES: u64 = 80;

struct Pair<'a> {
    walctl: Walctl<'a>,
}

pub(super) fn show(idemd: &Path, walctl: &Path, root: &Path) -> Result<(), Failure> {
    let pair = Pair {
        walctl: Walctl { binary: walctl, root },
    };
    let mut nodes = ["primary", "replica"].map(|name| {
        let mut node = Node::new(name, server::options(idemd));
        node.data = name.into();
        node
    });
    let shown = scenes(&pair, &mut nodes);
    shown.and(server::save_logs(&nodes))
}

fn scenes(pair: &Pair<'_>, [primary, replica]: &mut [Node; 2]) -> Result<(), Failure> {
    title("1. A primary and a replica run one operation once")?;
    pair.walctl.show("init primary", 0)?;
    start(primary, 0, None)?;
    start(replica, 0, Some(primary.address))?;
    wait_for_replica(primary)?;
    one_operation(primary)?;

    title("2. Each transition is one record with opcode 53, and both logs have the same bytes")?;
    pair.compare_logs()?;

    title("3. The primary dies in the middle of a completion")?;
    pair.tear_completion(primary)?;

    title("4. The restart drops the torn record whole, and the worker repeats its COMPLETE")?;
    let port = primary.address.port();
    start(primary, port, None)?;
    wait_for_replica(primary)?;
    pair.repeat_completion(primary)?;
    stop(primary)?;
    stop(replica)
}

/// Prints the command and the ready line. With port 0, the server chooses the node's address.
fn start(node: &mut Node, port: u16, primary: Option<SocketAddr>) -> Result<(), Failure> {
    let mut flags = format!("--dir {} --port {port}", node.data.display());
    node.options = node.options.clone().port(port);
    if let Some(primary) = primary {
        flags += &format!(" --replicaof {primary}");
        node.options = node.options.clone().option("replicaof", primary.to_string());
    }
    say(&format!("$ idemd {flags}"))?;
    server::start(node)?;
    node.address = node.server().address();
    say(&node.server().ready().line)
}

/// Sends SIGTERM and requires exit code 0.
fn stop(node: &Node) -> Result<(), Failure> {
    node.server().sigterm();
    let status = node.server().daemon().wait_exit(TIMEOUT);
    let status = status.ok_or_else(|| Failure::new("timed out waiting for idemd to exit"))?;
    require(status.success(), &format!("idemd did not stop cleanly: {status}"))
}

fn begin<'a>(key: &'a str, owner: &'a str) -> [&'a str; 6] {
    ["IDEM", key, "BEGIN", FINGERPRINT, owner, DAY_MS]
}

fn complete<'a>(key: &'a str, owner: &'a str, result: &'a str) -> [&'a str; 6] {
    ["IDEM", key, "COMPLETE", FINGERPRINT, owner, result]
}

fn one_operation(primary: &Node) -> Result<(), Failure> {
    let client = &mut connect(primary)?;
    say("\nA worker begins an operation. Only the worker that gets `acquired` may run it:")?;
    expect(client, &begin("order:1001", "7c4a8d09"), &bulks(&["acquired"]))?;
    say("\nA duplicate arrives while that worker is busy:")?;
    expect(client, &begin("order:1001", "e5f1a2b3"), &bulks(&["pending"]))?;
    say("\nThe worker stores its result, and later duplicates get it:")?;
    expect(
        client,
        &complete("order:1001", "7c4a8d09", "receipt 42"),
        &Value::Int(1),
    )?;
    expect(
        client,
        &begin("order:1001", "0b91c6d4"),
        &bulks(&["completed", "receipt 42"]),
    )
}

impl Pair<'_> {
    fn compare_logs(&self) -> Result<(), Failure> {
        say("The completion has the result and the deadline (`until`) under one checksum.")?;
        let on_primary = self.walctl.show("dump primary --opcode 53", 0)?;
        let on_replica = self.walctl.show("dump replica --opcode 53", 0)?;
        require(
            on_primary.lines().count() == 2 && on_primary == on_replica,
            "both logs should have the BEGIN and the COMPLETE",
        )?;
        self.walctl.show("diff primary replica", 0).map(drop)
    }

    fn tear_completion(&self, primary: &Node) -> Result<(), Failure> {
        let mut client = connect(primary)?;
        expect(
            &mut client,
            &begin("order:1002", "5be207c9"),
            &bulks(&["acquired"]),
        )?;
        // The start of the next frame is known only after the proof frame, which the server writes when it becomes idle.
        wait_until("the primary's proof frame", || {
            Ok(self.walctl.json("dump primary --frames")?["frame"] == "proof")
        })?;
        let offset = tear::next_frame_offset(&self.walctl.json("verify primary")?);
        tear::wait_for_spares(&primary.data);
        let (pid, limit) = (primary.server().pid(), offset + TORN_BYTES);
        say(&format!(
            "\nA limit on the size of files stops the next write after {TORN_BYTES} bytes, as a power loss could:\n\
             $ prlimit --pid {pid} --fsize={limit}"
        ))?;
        tear::limit_writes(pid, Some(limit)).map_err(Failure::io("limiting the primary's writes"))?;
        let command = complete("order:1002", "5be207c9", "receipt 43");
        say(&format!("{}> {}", primary.address, format_command(&command)))?;
        client
            .send(&command.map(str::as_bytes))
            .map_err(|error| Failure::new(format!("talking to idemd: {error}")))?;
        wait_until("the failure of the write", || {
            Ok(primary.logs().contains(tear::WRITE_FAILED))
        })?;
        primary.server().sigkill();
        require(client.receive().is_err(), "a torn completion should get no reply")?;
        say(&format!("(no reply)\n$ kill -9 {pid}\n"))?;
        self.walctl.show("verify primary", 2).map(drop)
    }

    fn repeat_completion(&self, primary: &Node) -> Result<(), Failure> {
        let deadline =
            || Ok::<_, Failure>(self.walctl.json("dump primary --key order:1002")?["deadline_ms"].as_u64());
        let of_begin = deadline()?;
        say("\nThe operation is still pending, with the deadline of its BEGIN and no part of the result:")?;
        let recovered = self.walctl.show("replay primary --key order:1002 --values", 0)?;
        require(
            recovered.contains("pending") && !recovered.contains("receipt"),
            "the operation should be pending",
        )?;
        say("")?;
        let client = &mut connect(primary)?;
        expect(
            client,
            &complete("order:1002", "5be207c9", "receipt 43"),
            &Value::Int(1),
        )?;
        require(
            of_begin.is_some() && deadline()? == of_begin,
            "the completion should have the deadline of its BEGIN",
        )?;
        say("\nA replay of either log gives the same state:")?;
        let on_primary = self.walctl.show("replay primary", 0)?;
        let on_replica = self.walctl.show("replay replica", 0)?;
        require(on_primary == on_replica, "both replays should be equal")
    }
}

/// A primary waits for its replica from the moment at which that replica has caught up.
fn wait_for_replica(primary: &Node) -> Result<(), Failure> {
    let mut client = connect(primary)?;
    wait_until("the replica", || {
        let info = call(&mut client, &["INFO", "replication"])?;
        Ok(idem_harness::nodes::text(&info).contains("replicas_caught_up:1"))
    })
}

fn wait_until(what: &str, mut holds: impl FnMut() -> Result<bool, Failure>) -> Result<(), Failure> {
    let began = Instant::now();
    while !holds()? {
        require(
            began.elapsed() < TIMEOUT,
            &format!("timed out waiting for {what}"),
        )?;
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

fn require(holds: bool, expectation: &str) -> Result<(), Failure> {
    holds.then_some(()).ok_or_else(|| Failure::new(expectation))
}
