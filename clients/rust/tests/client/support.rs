//! Servers to test against.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use idem_client::{OwnerToken, RedisStore};
use idem_harness::nodes::reserve_port;
use idem_harness::process::Daemon;
use idem_harness::process::{Idemd, IdemdOptions, Policy};
use idem_harness::testdir::TestDir;
use idem_harness::wait::{TIMEOUT, wait_until};
use rustix::process::Signal;

/// Names an external server as `host:port`.
const ADDRESS_VARIABLE: &str = "IDEM_TEST_ADDR";

/// The server under test, and a unique key prefix.
pub(crate) struct Server {
    address: String,
    prefix: String,
    /// `None` for an external server. The process is dropped before its directory.
    process: Option<(Idemd, TestDir)>,
    /// Keeps other tests from taking the port during a restart.
    reservation: Option<OwnedFd>,
}

impl Server {
    /// Uses the external server or starts one.
    pub(crate) fn find(test: &str) -> Server {
        if let Ok(address) = std::env::var(ADDRESS_VARIABLE) {
            let server = Server::at(address, None);
            if let Err(error) = server.client(false).get_connection() {
                panic!("{ADDRESS_VARIABLE}={} cannot be tested: {error}", server.address);
            }
            return server;
        }
        Server::start(test)
    }

    /// Starts a server that the test may kill.
    pub(crate) fn start(test: &str) -> Server {
        let (reservation, address) = reserve_port();
        let process = start_idemd(test, options().port(address.port()));
        let mut server = Server::at(address.to_string(), Some(process));
        server.reservation = Some(reservation.into());
        server
    }

    fn at(address: String, process: Option<(Idemd, TestDir)>) -> Server {
        let token = OwnerToken::random().unwrap();
        let prefix = format!("idem-client-test:{}:", String::from_utf8_lossy(token.as_bytes()));
        Server {
            address,
            prefix,
            process,
            reservation: None,
        }
    }

    pub(crate) fn client(&self, resp3: bool) -> redis::Client {
        let query = if resp3 { "?protocol=resp3" } else { "" };
        redis::Client::open(format!("redis://{}/{query}", self.address)).unwrap()
    }

    pub(crate) async fn connection(&self) -> redis::aio::MultiplexedConnection {
        let config = redis::AsyncConnectionConfig::new()
            .set_connection_timeout(Some(TIMEOUT))
            .set_response_timeout(Some(TIMEOUT));
        let client = self.client(false);
        let connection = client.get_multiplexed_async_connection_with_config(&config);
        connection.await.unwrap()
    }

    pub(crate) fn store(&self) -> RedisStore {
        RedisStore::open(format!("redis://{}/", self.address)).unwrap()
    }

    /// Prepends this test's prefix.
    pub(crate) fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn idemd(&self) -> &Idemd {
        &self.process.as_ref().expect("the test started this server").0
    }

    /// Sends SIGKILL, and restarts with the same address and data directory.
    pub(crate) fn restart(&mut self) {
        self.stop(Signal::KILL);
        self.start_again();
    }

    pub(crate) fn stop(&self, signal: Signal) {
        self.idemd().signal(signal);
        self.idemd().wait_exit(TIMEOUT);
    }

    /// Sends SIGSTOP and waits until it has taken effect.
    pub(crate) fn freeze(&self) {
        self.idemd().signal(Signal::STOP);
        let status = format!("/proc/{}/status", self.idemd().pid());
        wait_until("the server is stopped", || {
            std::fs::read_to_string(&status).unwrap().contains("(stopped)")
        });
    }

    /// Puts a process on the port of the stopped server. It replies `LOADING` for ever, because its primary is missing.
    pub(crate) fn start_loading(&self) -> Daemon {
        let (idemd, dir) = self.process.as_ref().unwrap();
        let options = options().port(idemd.address().port());
        let options = options.option("replicaof", "127.0.0.1:1");
        let process = Idemd::start_without_waiting(&dir.path().join("loading"), &options);
        wait_until("the process listens", || {
            self.client(false).get_connection().is_ok()
        });
        process
    }

    pub(crate) fn start_again(&mut self) {
        let (idemd, dir) = self.process.take().unwrap();
        let port = idemd.address().port();
        drop(idemd);
        let idemd = Idemd::start(&dir.data(), &options().port(port));
        self.process = Some((idemd, dir));
    }
}

impl Drop for Server {
    /// Removes this test's keys from an external server. Only prints an error, so that it cannot hide a test failure.
    fn drop(&mut self) {
        if self.process.is_none()
            && let Err(error) = self.remove_keys()
        {
            eprintln!(
                "keys with the prefix {} may be left on {}: {error}",
                self.prefix, self.address
            );
        }
    }
}

impl Server {
    fn remove_keys(&self) -> redis::RedisResult<()> {
        let mut connection = self.client(false).get_connection()?;
        let mut cursor = 0_u64;
        loop {
            let mut scan = redis::cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(format!("{}*", self.prefix));
            let (next, keys): (u64, Vec<Vec<u8>>) = scan.arg("COUNT").arg(1000).query(&mut connection)?;
            for key in keys {
                redis::cmd("DEL").arg(key).exec(&mut connection)?;
            }
            cursor = next;
            if cursor == 0 {
                return Ok(());
            }
        }
    }
}

/// These tests do not check durability, so the server need not sync.
pub(crate) fn options() -> IdemdOptions {
    IdemdOptions::default().policy(Policy::Everysec).small_files()
}

pub(crate) fn start_idemd(test: &str, options: IdemdOptions) -> (Idemd, TestDir) {
    let dir = TestDir::new(test, 1);
    (Idemd::start(&dir.data(), &options), dir)
}

/// A local address whose port is currently unused.
pub(crate) fn closed_address() -> SocketAddr {
    let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
    listener.local_addr().unwrap()
}
