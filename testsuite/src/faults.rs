//! The fixture for tests that inject one fault with strace.

use std::path::PathBuf;

use crate::ledger::Ledger;
use crate::process::{Idemd, IdemdOptions, Strace};
use crate::testdir::TestDir;

/// A directory, the options of its server, and a ledger of acknowledged writes.
#[derive(Debug)]
pub struct Fixture {
    /// The test's directory.
    pub dir: TestDir,
    /// How the server is started.
    pub options: IdemdOptions,
    /// The acknowledged writes.
    pub ledger: Ledger,
}

impl Fixture {
    /// Creates the directory. No server runs yet.
    pub fn new(name: &str) -> Fixture {
        let options = IdemdOptions::default().small_files();
        Fixture {
            dir: TestDir::new(name, 1),
            options,
            ledger: Ledger::default(),
        }
    }

    /// Starts a server without faults.
    pub fn start(&self) -> Idemd {
        Idemd::start(&self.dir.data(), &self.options)
    }

    /// The path of the strace log.
    pub fn log(&self) -> PathBuf {
        self.dir.path().join("strace.log")
    }

    /// Injects a fault into every thread. strace counts calls per thread.
    pub fn attach(&self, server: &Idemd, injection: &str) -> Strace {
        Strace::attach(server.pid(), &self.log(), &[injection])
    }

    /// Injects a fault into the wal thread only.
    pub fn attach_wal_thread(&self, server: &Idemd, injection: &str) -> Strace {
        Strace::attach_thread(server.pid(), "wal", &self.log(), &[injection])
    }

    /// Restarts without faults and checks that every acknowledged write was recovered.
    pub fn check_after_restart(&self) {
        let server = self.start();
        self.ledger.check(&mut server.client());
        server.stop();
    }
}
