//! Three nodes and three `redis-server --sentinel` processes on loopback.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use idem_protocol::resp::value::Value;
use idem_testsuite::clients::ServerKind;
use idem_testsuite::process::kill::Process;
use idem_testsuite::process::{Client, binaries};
use idem_testsuite::testdir::TestDir;
use socket2::Socket;

use crate::replication::fixture::reserve_port;

/// A failover takes a few seconds. A split vote adds 10 s, and a Sentinel that was starved of CPU pauses for 30 s.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(90);

/// `down-after-milliseconds` outside the planned failure, so that a busy machine causes no other failover.
const NEVER_DOWN_MS: u32 = 60_000;

/// A node or a Sentinel.
pub(super) struct Instance {
    process: Option<Process>,
    command: Command,
    pub(super) dir: PathBuf,
    pub(super) port: u16,
    /// Without this, another test could get the port of a killed node and be reconfigured.
    _reservation: Socket,
}

impl Instance {
    /// Appends the output of `command` to a log file beside `dir`.
    fn new(mut command: Command, dir: PathBuf) -> Instance {
        let (socket, address) = reserve_port();
        let port = address.port();
        std::fs::create_dir(&dir).expect("the test directory is writable");
        let log = std::fs::File::create(dir.with_extension("log")).expect("the test directory is writable");
        command
            .stdout(log.try_clone().expect("a descriptor is available"))
            .stderr(log);
        command
            .args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--dir"])
            .arg(&dir);
        Instance {
            process: None,
            command,
            dir,
            port,
            _reservation: socket,
        }
    }

    pub(super) fn start(&mut self) {
        self.process = Some(Process::new(self.command.spawn().expect("the program starts")));
        // A Sentinel has no field `loading`.
        eventually("the process is ready", || {
            self.info("loading").as_deref() == Some("0") || self.info("sentinel_masters").is_some()
        });
    }

    pub(super) fn kill(&mut self) {
        self.process = None;
    }

    pub(super) fn client(&self) -> Client {
        Client::connect((Ipv4Addr::LOCALHOST, self.port).into()).expect("the process listens")
    }

    /// Also `None` when the connection fails, because Sentinel kills the clients of a node that it reconfigures.
    pub(super) fn info(&self, field: &str) -> Option<String> {
        let mut client = Client::connect((Ipv4Addr::LOCALHOST, self.port).into()).ok()?;
        let reply = client.call(&[b"INFO"]).ok()?;
        let text = String::from_utf8_lossy(reply.as_bytes()?);
        text.lines()
            .find_map(|line| Some(line.strip_prefix(field)?.strip_prefix(':')?.to_owned()))
    }

    pub(super) fn follows(&self, primary: &Instance) -> bool {
        self.info("master_port") == Some(primary.port.to_string())
            && self.info("master_link_status").as_deref() == Some("up")
    }

    pub(super) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.with_extension("log")).unwrap_or_default()
    }
}

/// Node 0 is the first primary. The Sentinels know the primary as `idem`.
pub(super) struct Deployment {
    pub(super) nodes: Vec<Instance>,
    pub(super) sentinels: Vec<Instance>,
    host: &'static str,
    pub(super) dir: TestDir,
}

impl Deployment {
    /// Returns once every Sentinel knows all instances. If `host` is a name, the instances announce that name.
    pub(super) fn start(kind: ServerKind, host: &'static str) -> Deployment {
        let mut deployment = Deployment {
            nodes: Vec::new(),
            sentinels: Vec::new(),
            host,
            dir: TestDir::in_memory("sentinel", 0, 1 << 30),
        };
        for _ in 0..3 {
            deployment.add_node(kind);
        }
        // A Sentinel that misses a replica in its first INFO looks again only after 10 s.
        let nodes = &deployment.nodes;
        eventually("both replicas follow", || {
            nodes[0].info("slave1").is_some() && nodes[1..].iter().all(|node| node.follows(&nodes[0]))
        });
        for _ in 0..3 {
            deployment.add_sentinel();
        }
        deployment.wait_for_sentinels(&deployment.nodes[0]);
        deployment
    }

    fn uses_hostnames(&self) -> bool {
        self.host.parse::<Ipv4Addr>().is_err()
    }

    fn add_node(&mut self, kind: ServerKind) {
        let primary = self.nodes.first().map(|node| node.port.to_string());
        let mut command;
        match kind {
            ServerKind::Idemd => {
                command = Command::new(binaries::idemd());
                command.args(["--wal-segment-bytes", "1mb"]);
                if let Some(port) = primary {
                    command.args(["--replicaof", &format!("{}:{port}", self.host)]);
                }
            }
            ServerKind::Redis => {
                command = Command::new("redis-server");
                command.args(["--appendonly", "yes", "--appendfsync", "always"]);
                command.args(["--repl-diskless-sync-delay", "0"]);
                if let Some(port) = primary {
                    command.args(["--replicaof", self.host, &port]);
                }
            }
        }
        if self.uses_hostnames() {
            command.args(["--replica-announce-ip", self.host]);
        }
        let dir = self.dir.path().join(format!("node-{}", self.nodes.len()));
        self.nodes.push(Instance::new(command, dir));
        self.nodes.last_mut().expect("an instance was just added").start();
    }

    fn add_sentinel(&mut self) {
        let dir = self.dir.path().join(format!("sentinel-{}", self.sentinels.len()));
        let hostnames = if self.uses_hostnames() { "yes" } else { "no" };
        let config = format!(
            "sentinel resolve-hostnames {hostnames}\n\
             sentinel announce-hostnames {hostnames}\n\
             sentinel monitor idem {} {} 2\n\
             sentinel down-after-milliseconds idem {NEVER_DOWN_MS}\n\
             sentinel failover-timeout idem 5000\n",
            self.host, self.nodes[0].port
        );
        std::fs::write(dir.with_extension("conf"), config).expect("the test directory is writable");
        let mut command = Command::new("redis-server");
        command.arg(dir.with_extension("conf")).arg("--sentinel");
        self.sentinels.push(Instance::new(command, dir));
        self.sentinels
            .last_mut()
            .expect("an instance was just added")
            .start();
    }

    pub(super) fn configure_sentinels(&self, command: &str) {
        for sentinel in &self.sentinels {
            let reply = sentinel.client().ask(command);
            assert!(matches!(reply, Value::Simple(_)), "{command}: {reply:?}");
        }
    }

    /// Sends SIGKILL to node 0, and returns the time of the kill. The Sentinels notice after two seconds.
    ///
    /// A promotion closes their connections, and they reconnect once a second. With one second, they could fail over again.
    pub(super) fn kill_primary(&mut self) -> Instant {
        self.nodes[0].kill();
        let killed = Instant::now();
        self.configure_sentinels("SENTINEL SET idem down-after-milliseconds 2000");
        killed
    }

    /// Waits until all Sentinels name the same new primary and the other replica follows it. Returns its index.
    pub(super) fn wait_for_failover(&self) -> usize {
        let mut promoted = None;
        eventually("the failover is complete", || {
            promoted = [(1, 2), (2, 1)].into_iter().find(|&(primary, replica)| {
                self.sentinels_report(&self.nodes[primary], "")
                    && self.nodes[replica].follows(&self.nodes[primary])
            });
            promoted.is_some()
        });
        self.configure_sentinels(&format!(
            "SENTINEL SET idem down-after-milliseconds {NEVER_DOWN_MS}"
        ));
        promoted.expect("the wait has found a primary").0
    }

    /// Waits until every Sentinel reports a healthy `primary`, two replicas and three Sentinels.
    pub(super) fn wait_for_sentinels(&self, primary: &Instance) {
        eventually("the Sentinels know all instances", || {
            self.sentinels_report(primary, "slaves=2,sentinels=3")
        });
    }

    fn sentinels_report(&self, primary: &Instance, counts: &str) -> bool {
        let expected = format!("status=ok,address={}:{},{counts}", self.host, primary.port);
        self.sentinels.iter().all(|sentinel| {
            sentinel
                .info("master0")
                .is_some_and(|line| line.contains(&expected))
        })
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for instance in self.nodes.iter().chain(&self.sentinels) {
                eprintln!("== {}\n{}", instance.dir.display(), instance.log());
            }
        }
    }
}

/// Polls until `condition` holds. Panics after [`FAILOVER_TIMEOUT`].
#[track_caller]
pub(super) fn eventually(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + FAILOVER_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
