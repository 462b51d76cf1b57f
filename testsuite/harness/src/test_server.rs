//! The server for the tests of a client: a new process, or the external server that `IDEM_TEST_ADDR` names.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};

use idem_protocol::resp::value::Value;
use rustix::process::Signal;

use crate::nodes::Node;
use crate::process::{Client, Idemd, IdemdOptions, Policy};
use crate::wait::TIMEOUT;

/// Names an external server as `host:port`.
const ADDRESS_VARIABLE: &str = "IDEM_TEST_ADDR";

/// The tests of clients do not check durability, so the server need not sync.
pub fn options() -> IdemdOptions {
    IdemdOptions::default().policy(Policy::Everysec).small_files()
}

/// The server under test. Dropping it removes the test's keys from an external server.
pub struct TestServer {
    address: SocketAddr,
    prefix: String,
    /// The test's keys that lack the prefix.
    pub other_keys: Arc<Mutex<BTreeSet<Vec<u8>>>>,
    /// `None` for an external server.
    node: Option<Node>,
}

impl TestServer {
    /// Uses the external server or starts one.
    pub fn find(test: &str) -> TestServer {
        let Ok(named) = std::env::var(ADDRESS_VARIABLE) else {
            return TestServer::start(test);
        };
        let address = reach(&named)
            .unwrap_or_else(|error| panic!("{ADDRESS_VARIABLE}={named} cannot be tested: {error}"));
        TestServer::at(address, None)
    }

    /// Starts a server that the test may kill.
    pub fn start(test: &str) -> TestServer {
        let mut node = Node::new(test, options());
        node.start();
        TestServer::at(node.address, Some(node))
    }

    fn at(address: SocketAddr, node: Option<Node>) -> TestServer {
        TestServer {
            address,
            // The prefix has no seed, because several runs can share an external server.
            prefix: format!("idem-test:{:016x}:", RandomState::new().hash_one(address)),
            other_keys: Arc::default(),
            node,
        }
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// A key prefix that no other test uses.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Prepends the prefix.
    pub fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Panics for an external server, as do all methods below.
    pub fn node(&self) -> &Node {
        self.node.as_ref().expect("the test started this server")
    }

    /// The last process.
    pub fn idemd(&self) -> &Idemd {
        self.node().server()
    }

    /// Sends a signal and waits for the exit.
    pub fn stop(&self, signal: Signal) {
        self.idemd().signal(signal);
        self.idemd().wait_exit(TIMEOUT);
    }

    /// Kills the server if it runs, and starts it with the same address and data directory.
    pub fn restart(&mut self) {
        self.stop(Signal::KILL);
        self.node.as_mut().expect("the test started this server").start();
    }

    fn remove_keys(&self) -> Result<(), String> {
        let mut client = Client::connect(self.address).map_err(|error| error.to_string())?;
        let mut keys = self.other_keys.lock().unwrap_or_else(PoisonError::into_inner);
        let pattern = self.key("*");
        let mut cursor = b"0".to_vec();
        loop {
            let reply = call(
                &mut client,
                &[b"SCAN", &cursor, b"MATCH", pattern.as_bytes(), b"COUNT", b"1000"],
            )?;
            let Some([Value::Bulk(next), Value::Array(found)]) = reply.as_items() else {
                return Err(format!("SCAN was answered with {reply:?}"));
            };
            keys.extend(found.iter().filter_map(Value::as_bytes).map(<[u8]>::to_vec));
            cursor.clone_from(next);
            if cursor == b"0" {
                return keys
                    .iter()
                    .try_for_each(|key| call(&mut client, &[b"DEL", key]).map(drop));
            }
        }
    }
}

impl Drop for TestServer {
    /// Only prints an error, so that it cannot hide a test failure.
    fn drop(&mut self) {
        if self.node.is_none()
            && let Err(error) = self.remove_keys()
        {
            eprintln!("keys of this test may be left on {}: {error}", self.address);
        }
    }
}

/// The first address of `host:port` that accepts a connection. The server there must answer PING.
fn reach(named: &str) -> Result<SocketAddr, String> {
    let mut addresses = named.to_socket_addrs().map_err(|error| error.to_string())?;
    let (address, mut client) = addresses
        .find_map(|address| Some((address, Client::connect(address).ok()?)))
        .ok_or("it accepts no connection")?;
    call(&mut client, &[b"PING"]).map(|_| address)
}

fn call(client: &mut Client, args: &[&[u8]]) -> Result<Value, String> {
    match client.call(args).map_err(|error| error.to_string())? {
        Value::Error(error) => Err(error),
        reply => Ok(reply),
    }
}
