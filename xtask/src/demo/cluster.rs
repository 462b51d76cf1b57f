//! The second half of the demo: a cluster loses its primary, a worker dies, and an operator resolves its operation.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use idem_harness::nodes::Node;
use idem_protocol::resp::value::Value;

use super::client::{TIMEOUT, address, bulks, expect};
use super::output::{say, title};
use super::payment;
use super::server::{self, connect};
use super::walctl::Walctl;
use crate::failure::Failure;

const DAY_MS: &str = "86400000";
const RECEIPT: &str = r#"{"charge":"ch_77","paid":true}"#;
const FOUND_RECEIPT: &str = r#"{"charge":"ch_78","paid":true}"#;

struct Cluster<'a> {
    walctl: Walctl<'a>,
    idemctl: &'a Path,
    root: &'a Path,
}

pub(super) fn show(
    idemd: &Path,
    walctl: &Path,
    idemctl: &Path,
    worker: &Path,
    root: &Path,
) -> Result<(), Failure> {
    // Small segments save disk space. Long timeouts keep a busy machine from causing a second failover.
    let options = server::options(idemd)
        .option("wal-segment-bytes", "4mb")
        .option("member-timeout-ms", "9000")
        .option("failover-timeout-ms", "10000")
        .option("member-lag-ms", "0");
    let mut nodes = [(); 3].map(|()| Node::new("demo", options.clone()));
    let entries = nodes.each_ref().map(Node::cluster_address).join(",");
    for node in &mut nodes {
        node.data = format!("node-{}", node.address.port()).into();
        node.options = node.options.clone().option("cluster-nodes", &entries);
    }
    let walctl = Walctl { binary: walctl, root };
    let shown = scenes(
        &Cluster {
            walctl,
            idemctl,
            root,
        },
        &mut nodes,
        &entries,
        worker,
    );
    shown.and(server::save_logs(&nodes))
}

/// `entries` is the value of `cluster-nodes`.
fn scenes(cluster: &Cluster<'_>, nodes: &mut [Node; 3], entries: &str, worker: &Path) -> Result<(), Failure> {
    title("5. Three nodes fail over by themselves, and lose no acknowledged write")?;
    cluster
        .walctl
        .show(&format!("init {}", nodes[0].data.display()), 0)?;
    nodes.iter_mut().try_for_each(server::start)?;
    let any = nodes.each_ref().map(|node| node.address.to_string()).join(",");
    say(&format!(
        "$ idemd --cluster-nodes {entries} …    # three times\n$ ADDR={any}"
    ))?;
    let idemctl = |arguments: &str, code| cluster.show(&any, arguments, code);
    idemctl("status $ADDR --wait", 0)?;

    say("")?;
    let old = cluster.primary(&any, nodes)?;
    let begin = |key, owner| {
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
    };
    let mut client = connect(&nodes[old])?;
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
    say(&format!("$ kill -9 {}", nodes[old].server().pid()))?;
    nodes[old].server().sigkill();
    let mut client = connect(&nodes[cluster.primary(&any, nodes)?])?;
    expect(
        &mut client,
        &begin("order:2001", "attempt-07c9"),
        &bulks(&["completed", RECEIPT]),
    )?;
    say("\nThe dead node is started again, and catches up.")?;
    server::start(&mut nodes[old])?;
    if cluster.run(&any, "status $ADDR --wait")?.0 != Some(0) {
        return Err(Failure::new("the cluster has not become healthy again"));
    }

    title("6. A worker charges the card and dies before COMPLETE, so an operator stores the receipt")?;
    let mut dying = connect(&nodes[cluster.primary(&any, nodes)?])?;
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

    say("\nThe operator inspects the attempt, and asks the provider afterwards:")?;
    idemctl("inspect $ADDR order:2002", 0)?;

    say("\nThe provider confirms the charge:")?;
    say(&format!("$ echo -n '{FOUND_RECEIPT}' > receipt.json"))?;
    std::fs::write(cluster.root.join("receipt.json"), FOUND_RECEIPT)
        .map_err(Failure::io("writing receipt.json"))?;
    idemctl(
        "resolve $ADDR order:2002 --owner attempt-d3ad --completed receipt.json",
        0,
    )?;
    say("\nA retry gets that receipt, so the card is charged once:")?;
    let mut client = connect(&nodes[cluster.primary(&any, nodes)?])?;
    expect(
        &mut client,
        &begin("order:2002", "attempt-1e55"),
        &bulks(&["completed", FOUND_RECEIPT]),
    )?;
    payment::show(worker, &address(&client))
}

impl Cluster<'_> {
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

    /// The index of the primary in `nodes`. The other nodes may still name a primary that has just died.
    fn primary(&self, address: &str, nodes: &[Node]) -> Result<usize, Failure> {
        self.wait_for(address, "a primary", |status| {
            nodes
                .iter()
                .position(|node| node.is_running() && status["primary"] == node.address.to_string().as_str())
        })
    }
}
