//! Whole clusters in one thread and in virtual time. The same seed gives the same trace.
//!
//! ```text
//! faults ──▶ three machines ◀── requests ── clients
//!            │   ▲     └─────── replies, logs ──▶ invariants
//!  proposals ▼   │ topologies
//!            register
//! ```
//!
//! A run has three phases. Random faults overlap for 15 seconds. Then all faults end, and the cluster must recover
//! completely. Finally one fault begins and stays, and the cluster must take writes again. Each seed also chooses its
//! own kinds of faults and its own latencies, because a uniform mix hides the bugs that need one fault several times.
//!
//! # Real code
//!
//! The server's decisions: `RoleMachine` with the failover rules, `Recopy`, and the checks of `Register`. The engine's `Node`
//! and the server's `Clock`. The log's batch, writer, reader, control file, recovery and rewind on a simulated disk.
//! Spilling, result files, snapshots and retention. The replication codec, `Feeder`, `Follower` and `Inbox`.
//!
//! # Not simulated
//!
//! * openraft. The register is a linearizable model that needs a majority.
//! * Threads, sockets and RESP connections. `node` performs the effects of the state machine without them.
//! * Name lookups. A fault of the names only keeps new links from opening.
//! * The bytes of a damaged file, and scrubbing. A damaged log only fails its links, or its start.
//! * The bytes of a full disk; it only reports that it lacks space. A start that spills during its replay.
//! * The pace of a whole copy. The sender reads all files at once and needs no pin. The copy is installed atomically.
//!
//! The process tests and the tests of `idem-wal` cover these parts.
//!
//! Every simulated node belongs to a cluster. `cluster/tests/cluster/role.rs` drives the same state machine through the
//! roles of REPLICAOF.

mod clients;
mod env;
mod faults;
mod invariants;
mod machine;
mod mix;
mod network;
mod node;
mod register;
mod rule;
mod world;

use std::fmt;

pub use env::Coverage;
pub use invariants::Violation;
pub use rule::Rule;

/// The inputs of one simulation. It displays as the command that repeats it.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// The source of all random choices.
    pub seed: u64,
    /// The rule that is switched off.
    pub without: Option<Rule>,
}

impl Run {
    /// Runs until the end or the first violation. Adds its events to `coverage`, and passes each trace line to `trace`.
    pub fn simulate(
        self,
        coverage: &mut Coverage,
        trace: Option<&mut dyn FnMut(&str)>,
    ) -> Result<(), Violation> {
        let _reporter = PanicReporter(self);
        let env = env::Env::new(self.seed, self.without, coverage, trace.map(|trace| trace as _));
        world::World::new(env).run()
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "cargo run -p idem-testsuite --bin sim -- --trace --seed {}",
            self.seed
        )?;
        self.without.map_or(Ok(()), |rule| write!(f, " --without {rule}"))
    }
}

/// Names the seed when an assertion of the product fails.
struct PanicReporter(Run);

impl Drop for PanicReporter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("repeat with: {}", self.0);
        }
    }
}
