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
//! completely. The clients pause until the result files have settled.
//! Finally one fault begins and stays, and the cluster must take writes again. Each seed also chooses its
//! own kinds of faults and its own latencies, because a uniform mix hides the bugs that need one fault several times.
//!
//! In every fourth seed, most commands come from the [workload](crate::model::Workload) of all fault tests, and wall clocks step back at starts.
//! In a quarter of those seeds, one wall clock jumps forward instead, and all nodes restart together.
//!
//! In every sixteenth seed, large results fill small disks. In a third of the seeds, faults damage result files and indexes.
//!
//! The nodes have the server's default timeouts and detect slow members. Every third seed has slow disks and links.
//! The exceptions are the [`EAGER`] seeds, and every seventh seed with the guide's short timeouts.
//!
//! A run with shards has two such clusters. `deployment` describes it. [`simulate_pair`] runs a primary and its replica,
//! and [`Single`] only their stores. [`forgetting`] loses records on purpose.
//!
//! # Real code
//!
//! The server's decisions: `RoleMachine` with the failover rules, `Recopy`, and the checks of `Register`. The engine's `Node`
//! and the server's `Clock`. The log's batch, writer, reader, control file, recovery and rewind on a simulated disk.
//! `Store` and `StoreLog`, with result files, indexes, snapshots and retention.
//! The replication codec, `Feeder`, `Follower` and `Inbox`. `LogStream` and `Backlog`, which send before the primary's write.
//! `Shard`, with the engine's export, import and removal of keys.
//!
//! # Not simulated
//!
//! * openraft. The register is a linearizable model that needs a majority.
//! * Threads, sockets and RESP connections. `node` performs the effects of the state machine without them.
//! * Name lookups. A fault of the names only keeps new links from opening.
//! * The bytes of a damaged segment or snapshot. A damaged log only fails its links, or its start.
//! * The pace and the space of a whole copy. The sender offers all files at once and needs no pin. The copy is installed atomically.
//! * The link of a repair. The node reads the disk of a reachable peer.
//! * Full disks during moves.
//!
//! The process tests and the tests of `idem-wal` cover these parts.

mod clients;
mod delays;
mod deployment;
mod disks;
mod env;
mod faults;
pub mod forgetting;
mod invariants;
mod machine;
mod mix;
mod network;
mod node;
mod pair;
mod proposal;
mod register;
mod rule;
mod single;
mod wire;
mod world;

use std::cell::RefCell;
use std::fmt;

pub use delays::Delays;
pub use env::Coverage;
use env::Env;
pub use invariants::Violation;
pub use mix::EAGER;
pub use pair::{PairCoverage, simulate_pair};
pub use rule::{PairRule, Rule};
pub use single::Single;

/// The inputs of one simulation. It displays as the command that repeats it.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// The source of all random choices. Its lower half alone chooses the options and the kinds of faults.
    pub seed: u64,
    /// The rule that is switched off.
    pub without: Option<Rule>,
    /// Two clusters run as shards, and an operator moves slots between them.
    pub has_shards: bool,
}

impl Run {
    /// Runs until the end or the first violation. Adds its events to `coverage`, and passes each trace line to `trace`.
    pub fn simulate(
        self,
        coverage: &mut Coverage,
        trace: Option<&mut dyn FnMut(&str)>,
    ) -> Result<(), Violation> {
        let _reporter = PanicReporter(self);
        if !self.has_shards {
            return world::World::new(Env::new(
                self.seed,
                self.without,
                None,
                coverage,
                trace.map(|trace| trace as _),
            ))
            .run();
        }
        let trace = trace.map(RefCell::new);
        let [mut first, mut second] = ["A", "B"].map(|shard| {
            let trace = trace.as_ref()?;
            Some(move |line: &str| trace.borrow_mut()(&format!("{shard} {line}")))
        });
        // The shards are alike, so the events of one are enough.
        let uncounted = &mut Coverage::default();
        let envs = [
            Env::new(
                self.seed,
                self.without,
                Some(0),
                coverage,
                first.as_mut().map(|trace| trace as _),
            ),
            Env::new(
                self.seed,
                self.without,
                Some(1),
                uncounted,
                second.as_mut().map(|trace| trace as _),
            ),
        ];
        deployment::Deployment::new(envs).run()
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "cargo run -p idem-testsuite --bin sim -- --trace --seed {}",
            self.seed
        )?;
        f.write_str(if self.has_shards { " --shards" } else { "" })?;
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
