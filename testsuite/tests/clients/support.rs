//! Servers for the client compatibility tests.

use std::net::SocketAddr;

use idem_testsuite::contract::RedisTarget;
use idem_testsuite::process::{Idemd, IdemdOptions};
use idem_testsuite::testdir::TestDir;

/// A server that keeps its address across restarts.
pub(crate) struct Server {
    // Declared first, so that the server exits before its directory is removed.
    running: Option<Idemd>,
    dir: TestDir,
}

impl Server {
    /// Picks a port below the ephemeral range. During a restart, no outgoing connection can take that port, and a
    /// retrying client cannot connect to itself.
    pub(crate) fn start(name: &str) -> Server {
        let dir = TestDir::new(name, 1);
        let hash = name.bytes().fold(std::process::id(), |hash, byte| {
            hash.wrapping_mul(31).wrapping_add(u32::from(byte))
        });
        for attempt in 0..50 {
            let port = 20_000 + (hash % 12_000 + 257 * attempt) % 12_000;
            let options = IdemdOptions::default().port(u16::try_from(port).expect("the port is below 32000"));
            match Idemd::try_start(&dir.data(), &options) {
                Ok(idemd) => {
                    let running = Some(idemd);
                    return Server { running, dir };
                }
                Err(failure) if failure.stderr.contains("in use") => {}
                Err(failure) => panic!("idemd did not start: {failure:?}"),
            }
        }
        panic!("all 50 ports that were tried are in use");
    }

    pub(crate) fn idemd(&self) -> &Idemd {
        self.running
            .as_ref()
            .expect("the server is down only inside `restart`")
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.idemd().address()
    }

    /// Kills the server and starts it on the same port.
    pub(crate) fn restart(&mut self) {
        let port = self.address().port();
        self.idemd().sigkill();
        self.running = None;
        self.running = Some(Idemd::start(
            &self.dir.data(),
            &IdemdOptions::default().port(port),
        ));
    }
}

/// Starts a `redis-server` in a new directory.
pub(crate) fn redis(name: &str) -> (TestDir, RedisTarget) {
    let dir = TestDir::new(name, 1);
    let redis = RedisTarget::start(&dir.data());
    (dir, redis)
}
