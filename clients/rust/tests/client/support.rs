//! Servers to test against.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};

use idem_client::{Begin, RedisStore};
use idem_harness::process::{Daemon, Idemd, IdemdOptions};
use idem_harness::test_server::TestServer;
pub(crate) use idem_harness::test_server::options;
use idem_harness::testdir::TestDir;
use idem_harness::wait::{TIMEOUT, wait_until};

/// The reply to a BEGIN without FENCE.
pub(crate) const ACQUIRED: Begin = Begin::Acquired {
    fence: None,
    age: None,
};

/// Adds this crate's clients to the server under test.
pub(crate) struct Server(TestServer);

impl Deref for Server {
    type Target = TestServer;

    fn deref(&self) -> &TestServer {
        &self.0
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut TestServer {
        &mut self.0
    }
}

impl Server {
    pub(crate) fn find(test: &str) -> Server {
        Server(TestServer::find(test))
    }

    pub(crate) fn start(test: &str) -> Server {
        Server(TestServer::start(test))
    }

    pub(crate) fn client(&self, resp3: bool) -> redis::Client {
        let query = if resp3 { "?protocol=resp3" } else { "" };
        redis::Client::open(format!("redis://{}/{query}", self.address())).unwrap()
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
        RedisStore::open(format!("redis://{}/", self.address())).unwrap()
    }

    /// Otherwise each operation that was created before the server's first start is forgotten.
    pub(crate) fn clear_horizon(&self) {
        let mut connection = self.client(false).get_connection().unwrap();
        redis::cmd("HORIZON").arg("CLEAR").exec(&mut connection).unwrap();
    }

    /// Puts a process on the port of the stopped server. It replies `LOADING` for ever, because its primary is missing.
    pub(crate) fn start_loading(&self) -> Daemon {
        let node = self.node();
        let options = node.options.clone().option("replicaof", "127.0.0.1:1");
        let process = Idemd::start_without_waiting(&node.dir.path().join("loading"), &options);
        wait_until("the process listens", || {
            self.client(false).get_connection().is_ok()
        });
        process
    }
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

/// A busy machine can exceed the default timeouts. The server reads the spilled results of one connection in turn, at a
/// low priority.
pub(crate) fn patient(store: RedisStore) -> RedisStore {
    let store = store.with_connect_timeout(TIMEOUT).unwrap();
    store.with_response_timeout(TIMEOUT).unwrap()
}
