//! Starts idemd and Redis under equal conditions: the same core and file system, a sync before each reply, and no automatic
//! snapshots or AOF rewrites.
//!
//! Dropping a [`Server`] kills it. If the benchmark itself is killed, the kernel kills the servers, provided that
//! `setpriv` is installed.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use idem_harness::nodes::Node;
use idem_harness::process::kill::Process;
use idem_harness::process::namespace::SmallDisk;
use idem_harness::process::{Client, IdemdOptions, Redis};
use idem_harness::require::is_installed;
use idem_protocol::resp::value::Value;
use rustix::process::Signal;

use super::failure::Failure;
use super::pin::{self, Cores, Cpu};
use super::scripts::Scripts;
use super::wire::Dialect;

/// The limit for a reply, and for the creation of spare segments.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A server under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum System {
    /// `idemd`.
    Idemd,
    /// `redis-server`.
    Redis,
}

impl System {
    /// Both servers.
    pub(crate) const BOTH: [System; 2] = [System::Idemd, System::Redis];

    /// Both servers, in an order that alternates between rounds.
    pub(crate) fn order_in_round(round: usize) -> [System; 2] {
        let [one, two] = System::BOTH;
        if round.is_multiple_of(2) {
            [one, two]
        } else {
            [two, one]
        }
    }

    /// The name in tables.
    pub(crate) fn word(self) -> &'static str {
        match self {
            System::Idemd => "idemd",
            System::Redis => "redis",
        }
    }
}

/// The executables, directory and cores of a run.
#[derive(Clone, Debug)]
pub(crate) struct Testbed {
    /// `idemd`.
    pub idemd: PathBuf,
    /// `walctl`.
    pub walctl: PathBuf,
    /// `idem-gateway`.
    pub gateway: PathBuf,
    /// `redis-server`.
    pub redis: PathBuf,
    /// The parent of the servers' data directories.
    pub root: PathBuf,
    /// `None` on a machine with one core.
    pub cores: Option<Cores>,
}

/// A running server.
#[derive(Debug)]
pub(crate) struct Server {
    running: Running,
    address: SocketAddr,
    /// The data directory.
    dir: PathBuf,
    dialect: Dialect,
    /// The time from process start until the server was ready, with the whole log replayed.
    pub startup_time: Duration,
}

#[derive(Debug)]
enum Running {
    Idemd(Box<Node>),
    Redis(Process),
}

impl Server {
    /// Starts a server in `dir`, which is empty or holds data of the same system.
    pub(crate) fn start(testbed: &Testbed, system: System, dir: &Path) -> Result<Server, Failure> {
        std::fs::create_dir_all(dir).map_err(Failure::io(dir.display()))?;
        let begun = Instant::now();
        let (running, address) = pin::on_server_core(testbed.cores, || match system {
            System::Idemd => start_idemd(testbed, dir, None, None),
            System::Redis => start_redis(testbed, dir, None),
        })?;
        let startup_time = begun.elapsed();
        let mut client = connect(address)?;
        let dialect = match system {
            System::Idemd => Dialect::Idem,
            System::Redis => Dialect::Scripts(Scripts::load(&mut client)?),
        };
        Ok(Server {
            running,
            address,
            dir: dir.to_owned(),
            dialect,
            startup_time,
        })
    }

    /// Starts an empty replica of this server on the caller's core. `address` is that of this server or of a proxy.
    pub(crate) fn start_replica(&self, testbed: &Testbed, address: SocketAddr) -> Result<Server, Failure> {
        self.start_replica_on(testbed, address, None)
    }

    /// Like [`Server::start_replica`]. With a `disk`, an idemd replica runs on that disk with segments of 1 MiB.
    pub(crate) fn start_replica_on(
        &self,
        testbed: &Testbed,
        address: SocketAddr,
        disk: Option<&SmallDisk>,
    ) -> Result<Server, Failure> {
        let dir = disk.map_or(self.dir.with_extension("replica"), |disk| {
            disk.host_path().join("data")
        });
        std::fs::create_dir(&dir).map_err(Failure::io(dir.display()))?;
        let begun = Instant::now();
        let (running, address) = match self.system() {
            System::Idemd => start_idemd(testbed, &dir, Some(address), disk)?,
            System::Redis => start_redis(testbed, &dir, Some(address))?,
        };
        Ok(Server {
            running,
            address,
            dir,
            dialect: self.dialect.clone(),
            startup_time: begun.elapsed(),
        })
    }

    /// Starts or restarts an idemd on the caller's core.
    pub(super) fn start_with(dir: &Path, options: &IdemdOptions) -> Result<Server, Failure> {
        Server::start_node(node_in(dir, options.clone()))
    }

    /// Like [`Server::start_with`], for a node whose options name its own ports.
    pub(super) fn start_node(node: Node) -> Result<Server, Failure> {
        let (dir, begun) = (node.data.clone(), Instant::now());
        let (running, address) = spawn_idemd(node)?;
        Ok(Server {
            running,
            address,
            dir,
            dialect: Dialect::Idem,
            startup_time: begun.elapsed(),
        })
    }

    /// Sends a signal.
    pub(crate) fn signal(&self, signal: Signal) {
        match &self.running {
            Running::Idemd(node) => node.server().signal(signal),
            Running::Redis(process) => process.signal(signal),
        }
    }

    /// Whether this is idemd or Redis.
    pub(crate) fn system(&self) -> System {
        match self.running {
            Running::Idemd(_) => System::Idemd,
            Running::Redis(_) => System::Redis,
        }
    }

    /// The listening address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// The commands that implement the workload on this server.
    pub(crate) fn dialect(&self) -> &Dialect {
        &self.dialect
    }

    /// A connection for unmeasured commands.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        connect(self.address)
    }

    /// CPU time since the start.
    pub(crate) fn cpu(&self) -> Result<Cpu, Failure> {
        Cpu::of(self.pid())
    }

    /// Resident memory.
    pub(crate) fn resident_bytes(&self) -> Result<u64, Failure> {
        pin::resident_bytes(self.pid())
    }

    pub(super) fn pid(&self) -> u32 {
        match &self.running {
            Running::Idemd(node) => node.server().pid(),
            Running::Redis(process) => process.pid(),
        }
    }

    /// Waits until background work is done: idemd creates two spare segments after its start.
    pub(crate) fn wait_for_idle(&self) -> Result<(), Failure> {
        let Running::Idemd(_) = self.running else {
            return Ok(());
        };
        let end = Instant::now() + TIMEOUT;
        let segment_bytes = idem_server::config::Options::default().wal_segment_bytes;
        let wal = self.dir.join("wal");
        loop {
            let names = std::fs::read_dir(&wal).map_err(Failure::io(wal.display()))?;
            let spares = names
                .filter_map(Result::ok)
                .filter(|entry| entry.file_name().to_string_lossy().starts_with("spare-"))
                // A spare has its name while it is still being filled.
                .filter(|entry| entry.metadata().is_ok_and(|file| file.len() >= segment_bytes))
                .count();
            if spares >= 2 {
                return Ok(());
            }
            if Instant::now() > end {
                return Err(Failure::new("timed out waiting for idemd's spare segments"));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Sends SIGKILL and waits for the exit.
    pub(crate) fn kill(self) {
        drop(self.running);
    }

    /// Kills the server and removes its directory.
    pub(crate) fn kill_and_remove(self) -> Result<(), Failure> {
        let dir = self.dir.clone();
        self.kill();
        std::fs::remove_dir_all(&dir).map_err(Failure::io(dir.display()))
    }
}

/// A numeric field of INFO.
pub(crate) fn info(client: &mut Client, name: &str) -> Result<f64, Failure> {
    let text = info_text(client, name)?;
    text.parse()
        .map_err(|_| Failure::new(format!("INFO field {name} is not a number: `{text}`")))
}

/// A field of INFO as text.
pub(crate) fn info_text(client: &mut Client, name: &str) -> Result<String, Failure> {
    let text = match client.call(&[b"INFO"]) {
        Ok(Value::Bulk(text)) => text,
        other => return Err(Failure::new(format!("INFO was answered with {other:?}"))),
    };
    let text = String::from_utf8_lossy(&text);
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
        .map(|value| value.trim_end().to_owned())
        .ok_or_else(|| Failure::new(format!("INFO has no {name}")))
}

fn connect(address: SocketAddr) -> Result<Client, Failure> {
    let mut client = Client::connect(address).map_err(Failure::io("connecting"))?;
    client.set_timeout(TIMEOUT);
    Ok(client)
}

/// A command prefix that makes the kernel kill the program when its parent exits. Empty without `setpriv`.
pub(super) fn kill_with_parent() -> Vec<OsString> {
    let words: &[&str] = if is_installed("setpriv") {
        &["setpriv", "--pdeathsig", "KILL", "--"]
    } else {
        &[]
    };
    words.iter().map(OsString::from).collect()
}

pub(super) fn idemd_options(testbed: &Testbed) -> IdemdOptions {
    IdemdOptions::for_binary(&testbed.idemd)
        .through(kill_with_parent())
        // Disable automatic snapshots, as automatic AOF rewrites are disabled for Redis.
        .option("snapshot-wal-bytes", "1000gb")
}

/// A node with its data in `dir`, which outlives the node.
pub(super) fn node_in(dir: &Path, options: IdemdOptions) -> Node {
    let mut node = Node::new("bench", options);
    node.data = dir.to_owned();
    node
}

fn start_idemd(
    testbed: &Testbed,
    dir: &Path,
    primary: Option<SocketAddr>,
    disk: Option<&SmallDisk>,
) -> Result<(Running, SocketAddr), Failure> {
    let mut options = idemd_options(testbed);
    if let Some(primary) = primary {
        options = options.option("replicaof", primary.to_string());
    }
    if let Some(disk) = disk {
        // `--wd` keeps a relative path of idemd valid.
        let prefix = [disk.enter(), vec!["--wd=.".into()], kill_with_parent()].concat();
        // A preallocated segment of the default size would hold a whole run.
        options = options.through(prefix).option("wal-segment-bytes", "1mb");
    }
    spawn_idemd(node_in(dir, options))
}

fn spawn_idemd(mut node: Node) -> Result<(Running, SocketAddr), Failure> {
    node.try_start().map_err(|failure| {
        let (status, stderr) = (failure.code(), failure.stderr);
        Failure::new(format!("idemd failed to start (exit {status}): {stderr}"))
    })?;
    let address = node.address;
    Ok((Running::Idemd(Box::new(node)), address))
}

fn start_redis(
    testbed: &Testbed,
    dir: &Path,
    primary: Option<SocketAddr>,
) -> Result<(Running, SocketAddr), Failure> {
    let command = || {
        let mut words = kill_with_parent();
        words.push(testbed.redis.clone().into());
        let mut command = Command::new(&words[0]);
        command
            .args(&words[1..])
            .args(["--appendonly", "yes", "--appendfsync", "always"])
            .args(["--save", "", "--auto-aof-rewrite-percentage", "0"])
            // By default, Redis waits five seconds for more replicas before it starts a full copy.
            .args(["--repl-diskless-sync-delay", "0"]);
        if let Some(primary) = primary {
            command.args([
                "--replicaof",
                &primary.ip().to_string(),
                &primary.port().to_string(),
            ]);
        }
        command
    };
    let redis = Redis::start(dir, command).map_err(Failure::new)?;
    Ok((Running::Redis(redis.process), redis.address))
}
