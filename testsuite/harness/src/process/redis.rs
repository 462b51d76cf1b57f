//! Starts a `redis-server`, for differential tests and for the benchmark.
//!
//! Redis cannot pick a free port itself. The harness therefore picks one and retries if another process takes it first.
//! The `process_id` in INFO confirms that the replies come from the child process.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::client::Client;
use super::kill::Process;
use crate::wait::TIMEOUT;

/// The interval between connection attempts.
const START_POLL: Duration = Duration::from_millis(2);
/// Ports tried before the start counts as failed.
const PORTS: usize = 8;

/// A running `redis-server`.
#[derive(Debug)]
pub struct Redis {
    /// Dropping this field kills the process.
    pub process: Process,
    /// The listening address.
    pub address: SocketAddr,
    /// The major and minor version.
    pub version: (u32, u32),
}

impl Redis {
    /// Starts Redis in `dir`, and waits until it has loaded its data. `command` returns the program with the caller's
    /// options. The error says why Redis did not start.
    pub fn start(dir: &Path, command: impl Fn() -> Command) -> Result<Redis, String> {
        let log = dir.join("redis.log");
        for _ in 0..PORTS {
            let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
                .and_then(|listener| listener.local_addr())
                .expect("the loopback has a free port");
            let mut command = command();
            command
                .args(["--bind", "127.0.0.1", "--port", &address.port().to_string()])
                .arg("--dir")
                .arg(dir)
                .arg("--logfile")
                .arg(&log)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            let child = command
                .spawn()
                .map_err(|error| format!("{command:?} failed to start: {error}"))?;
            let process = Process::new(child);
            let end = Instant::now() + TIMEOUT;
            // Redis exits if the port is taken.
            while process.wait_exit(START_POLL).is_none() {
                if let Some(version) = version_if_ready(address, process.pid()) {
                    return Ok(Redis {
                        process,
                        address,
                        version,
                    });
                }
                if Instant::now() > end {
                    return Err(format!("redis-server does not answer on {address}"));
                }
            }
        }
        let log = std::fs::read_to_string(log).unwrap_or_default();
        let last = log.lines().last().unwrap_or_default();
        Err(format!(
            "redis-server exited on each of {PORTS} free ports: {last}"
        ))
    }
}

/// `None` until the process `pid` serves commands at `address`.
fn version_if_ready(address: SocketAddr, pid: u32) -> Option<(u32, u32)> {
    let reply = Client::connect(address).ok()?.call(&[b"INFO"]).ok()?;
    let info = String::from_utf8_lossy(reply.as_bytes()?);
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
    if field("process_id:")? != pid.to_string() || field("loading:")? != "0" {
        return None;
    }
    let mut numbers = field("redis_version:")?
        .split('.')
        .map_while(|part| part.parse().ok());
    Some((numbers.next()?, numbers.next()?))
}
