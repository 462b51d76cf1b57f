//! The second half of the demo: a cluster loses its primary, a worker dies, and an operator resolves its operation.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use idem_protocol::resp::value::Value;

use super::client::{TIMEOUT, address, bulks, expect};
use super::output::{say, title};
use super::payment;
use super::server::Server;
use crate::failure::Failure;

const DAY_MS: &str = "86400000";
const RECEIPT: &str = r#"{"charge":"ch_77","paid":true}"#;
const FOUND_RECEIPT: &str = r#"{"charge":"ch_78","paid":true}"#;
const START_ATTEMPTS: usize = 3;

struct Cluster<'a> {
    idemd: &'a Path,
    idemctl: &'a Path,
    root: &'a Path,
    /// Each node's entry in `cluster-nodes`.
    entries: Vec<String>,
}

pub(super) fn show(idemd: &Path, idemctl: &Path, worker: &Path, root: &Path) -> Result<(), Failure> {
    title("5. Three nodes fail over by themselves, and lose no acknowledged write")?;
    let (cluster, mut nodes) = Cluster::start(idemd, idemctl, root)?;
    let any = nodes.iter().map(Server::address).collect::<Vec<_>>().join(",");
    say(&format!(
        "$ idemd --cluster-nodes {} …    # three times\n$ ADDR={any}",
        cluster.entries.join(",")
    ))?;
    let idemctl = |arguments: &str, code| cluster.show(&any, arguments, code);
    idemctl("status $ADDR --wait", 0)?;

    say("")?;
    let index = cluster.primary(&any, &nodes)?;
    let (old, begin) = (nodes.remove(index), |key, owner| {
        [
            "IDEM",
            key,
            "BEGIN",
            "sha256-of-the-request",
            owner,
            DAY_MS,
            "HOLD",
            "1000",
        ]
    });
    let (mut client, old_address) = (old.connect()?, old.address().to_owned());
    expect(
        &mut client,
        &begin("order:2001", "attempt-5be2"),
        &bulks(&["acquired"]),
    )?;
    expect(
        &mut client,
        &[
            "IDEM",
            "order:2001",
            "COMPLETE",
            "sha256-of-the-request",
            "attempt-5be2",
            RECEIPT,
        ],
        &Value::Int(1),
    )?;
    say(&format!("$ kill -9 {}", old.id()))?;
    old.kill()?;
    let mut client = nodes[cluster.primary(&any, &nodes)?].connect()?;
    expect(
        &mut client,
        &begin("order:2001", "attempt-07c9"),
        &bulks(&["completed", RECEIPT]),
    )?;
    say("\nThe dead node is started again, and catches up.")?;
    nodes.push(cluster.start_node(&old_address)?);
    if cluster.run(&any, "status $ADDR --wait")?.0 != Some(0) {
        return Err(Failure::new("the cluster has not become healthy again"));
    }

    title("6. A worker charges the card and dies before COMPLETE, so an operator stores the receipt")?;
    let mut dying = nodes[cluster.primary(&any, &nodes)?].connect()?;
    expect(
        &mut dying,
        &begin("order:2002", "attempt-d3ad"),
        &bulks(&["acquired"]),
    )?;
    drop(dying);
    say("\nNo client retries. After the hold of one second, the server still reports the operation:")?;
    cluster.wait_for(&any, "the abandoned operation", |status| {
        (status["operations"]["abandoned"] == 1).then_some(())
    })?;
    idemctl("pending $ADDR --abandoned", 0)?;

    say("\nThe provider confirms the charge:")?;
    say(&format!("$ echo -n '{FOUND_RECEIPT}' > receipt.json"))?;
    std::fs::write(root.join("receipt.json"), FOUND_RECEIPT).map_err(Failure::io("writing receipt.json"))?;
    idemctl("resolve $ADDR order:2002 --completed receipt.json", 0)?;
    say("\nA retry gets that receipt, so the card is charged once:")?;
    let mut client = nodes[cluster.primary(&any, &nodes)?].connect()?;
    expect(
        &mut client,
        &begin("order:2002", "attempt-1e55"),
        &bulks(&["completed", FOUND_RECEIPT]),
    )?;
    payment::show(worker, &address(&client))
}

impl<'a> Cluster<'a> {
    /// Another program can take a port before its node has bound it, so a failed start gets new ports.
    fn start(
        idemd: &'a Path,
        idemctl: &'a Path,
        root: &'a Path,
    ) -> Result<(Cluster<'a>, Vec<Server>), Failure> {
        let mut attempts = 0;
        loop {
            let ports = free_ports().map_err(Failure::io("looking for free ports"))?;
            let entries = ports
                .chunks(2)
                .map(|pair| format!("127.0.0.1:{}@{}", pair[0], pair[1]))
                .collect();
            let cluster = Cluster {
                idemd,
                idemctl,
                root,
                entries,
            };
            let nodes = ports
                .iter()
                .step_by(2)
                .map(|port| cluster.start_node(&format!("127.0.0.1:{port}")));
            attempts += 1;
            match nodes.collect() {
                Ok(nodes) => return Ok((cluster, nodes)),
                Err(failure) if attempts == START_ATTEMPTS => return Err(failure),
                Err(_) => {}
            }
        }
    }

    fn start_node(&self, address: &str) -> Result<Server, Failure> {
        let port = address.rsplit(':').next().unwrap_or_default();
        let (dir, nodes) = (format!("node-{port}"), self.entries.join(","));
        // Small segments save disk space. Long timeouts keep a busy machine from causing a second failover.
        let flags = [
            "--wal-segment-bytes",
            "4mb",
            "--member-timeout-ms",
            "9000",
            "--failover-timeout-ms",
            "10000",
            "--member-lag-ms",
            "0",
        ];
        Server::start(
            self.idemd,
            self.root,
            &[
                &["--dir", &dir, "--port", port, "--cluster-nodes", &nodes],
                &flags[..],
            ]
            .concat(),
        )
    }

    /// Returns the exit code, stdout and stderr.
    fn run(&self, address: &str, arguments: &str) -> Result<(Option<i32>, String, String), Failure> {
        let output = Command::new(self.idemctl)
            .args(arguments.replace("$ADDR", address).split(' '))
            .arg("--timeout=60s")
            .current_dir(self.root)
            .env_remove("REDISCLI_AUTH")
            .stdin(Stdio::null())
            .output()
            .map_err(Failure::io("starting idemctl"))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        Ok((output.status.code(), text(&output.stdout), text(&output.stderr)))
    }

    /// Prints a command and its output. Fails unless it exits with `code`.
    fn show(&self, address: &str, arguments: &str, code: i32) -> Result<(), Failure> {
        let (actual, stdout, stderr) = self.run(address, arguments)?;
        say(&format!(
            "\n$ idemctl {arguments}\n{}",
            stdout.replace(address, "$ADDR")
        ))?;
        if actual == Some(code) {
            return Ok(());
        }
        Err(Failure::new(format!(
            "idemctl {arguments} should exit with {code}: {stderr}"
        )))
    }

    /// Polls `idemctl status --json` until `find` returns a value.
    fn wait_for<T>(
        &self,
        address: &str,
        what: &str,
        find: impl Fn(&serde_json::Value) -> Option<T>,
    ) -> Result<T, Failure> {
        let began = Instant::now();
        while began.elapsed() < 2 * TIMEOUT {
            let (_, stdout, _) = self.run(address, "status $ADDR --json")?;
            if let Some(found) = serde_json::from_str(&stdout)
                .ok()
                .and_then(|status| find(&status))
            {
                return Ok(found);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Err(Failure::new(format!("timed out waiting for {what}")))
    }

    /// The index of the primary in `nodes`.
    fn primary(&self, address: &str, nodes: &[Server]) -> Result<usize, Failure> {
        self.wait_for(address, "a primary", |status| {
            nodes.iter().position(|node| status["primary"] == node.address())
        })
    }
}

/// A client port and a peer port for each node.
fn free_ports() -> std::io::Result<Vec<u16>> {
    let listeners = (0..6)
        .map(|_| TcpListener::bind("127.0.0.1:0"))
        .collect::<Result<Vec<_>, _>>()?;
    listeners
        .iter()
        .map(|listener| Ok(listener.local_addr()?.port()))
        .collect()
}
