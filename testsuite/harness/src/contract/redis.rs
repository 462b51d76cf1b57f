//! A private `redis-server` as a target, for differential tests.
//!
//! Redis cannot pick a free port itself. The harness therefore picks one and retries if another process takes it first.
//! The `process_id` in INFO confirms that the replies come from the child process.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::case::Scope;
use super::run::Target;
use crate::process::Client;
use crate::process::kill::Process;
use crate::require::is_installed;

/// How long a start may take.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval between connection attempts. Redis announces readiness only in its log.
const START_POLL: Duration = Duration::from_millis(10);
/// Ports tried before the start counts as failed.
const PORTS: usize = 8;

/// A running `redis-server` without persistence. A restart empties its databases.
#[derive(Debug)]
pub struct RedisTarget {
    dir: PathBuf,
    address: SocketAddr,
    version: (u32, u32),
    /// Dropping this field kills the process.
    _process: Process,
}

impl RedisTarget {
    /// Starts the `redis-server` from `PATH` in `dir`. Returns an error when Redis is not installed, and panics when it
    /// fails to start.
    pub fn start(dir: &Path) -> Result<RedisTarget, String> {
        if !is_installed("redis-server") {
            return Err("redis-server is not installed; apt-get install redis-server".to_owned());
        }
        Ok(Self::launch(dir))
    }

    /// The major and minor version.
    pub fn version(&self) -> (u32, u32) {
        self.version
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    fn launch(dir: &Path) -> RedisTarget {
        std::fs::create_dir_all(dir).expect("the test directory is writable");
        for _ in 0..PORTS {
            if let Some(target) = Self::try_port(dir, free_port()) {
                return target;
            }
        }
        panic!("redis-server did not start on any of {PORTS} ports that were free");
    }

    /// `None` when the server exits immediately, for example because the port is taken.
    fn try_port(dir: &Path, port: u16) -> Option<RedisTarget> {
        let mut command = Command::new("redis-server");
        command
            .args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--dir"])
            .arg(dir)
            // Use the same value limit as idemd's default.
            .args(["--save", "", "--appendonly", "no", "--proto-max-bulk-len", "16mb"])
            .args(["--daemonize", "no", "--loglevel", "warning"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let child = command
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?} failed to start: {error}"));
        let process = Process::new(child);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let end = Instant::now() + START_TIMEOUT;
        while Instant::now() < end {
            if let Some(info) = server_info(address)
                && number(&info, "process_id:") == Some(process.pid())
            {
                let version = version(&info).unwrap_or_else(|| panic!("no version in {info}"));
                return Some(RedisTarget {
                    dir: dir.to_owned(),
                    address,
                    version,
                    _process: process,
                });
            }
            if process.wait_exit(START_POLL).is_some() {
                return None;
            }
        }
        panic!("redis-server does not answer on {address}");
    }
}

fn free_port() -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("the loopback has a free port");
    let address = listener.local_addr();
    address.expect("a bound listener has an address").port()
}

/// `INFO server` from `address`; `None` while no server replies there.
fn server_info(address: SocketAddr) -> Option<String> {
    let mut client = Client::connect(address).ok()?;
    let info = client.call(&[b"INFO", b"server"]).ok()?;
    Some(String::from_utf8_lossy(info.as_bytes()?).into_owned())
}

fn number(info: &str, name: &str) -> Option<u32> {
    info.lines()
        .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

fn version(info: &str) -> Option<(u32, u32)> {
    let text = info
        .lines()
        .find_map(|line| line.strip_prefix("redis_version:"))?;
    let mut numbers = text.split('.').map_while(|part| part.trim().parse().ok());
    Some((numbers.next()?, numbers.next()?))
}

impl Target for RedisTarget {
    type Connection = Client;

    fn connect(&mut self) -> Client {
        Client::connect(self.address)
            .unwrap_or_else(|error| panic!("cannot connect to {}: {error}", self.address))
    }

    fn idle(&mut self, time: Duration) {
        std::thread::sleep(time);
    }

    fn restart(&mut self) {
        *self = Self::launch(&self.dir);
    }

    fn supports(&self, scope: &Scope) -> bool {
        match scope {
            Scope::Everywhere => true,
            Scope::OursOnly(_) => false,
            Scope::RedisFrom(first, _) => self.version >= *first,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{number, version};

    #[test]
    fn version_and_process_are_read_from_info() {
        let info = "# Server\r\nredis_version:7.0.15\r\nprocess_id:1234\r\n";
        assert_eq!(version(info), Some((7, 0)));
        assert_eq!(number(info, "process_id:"), Some(1234));
        assert_eq!(version("redis_version:7\r\n"), None);
        assert_eq!(number(info, "tcp_port:"), None);
    }
}
