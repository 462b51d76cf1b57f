//! The results of a benchmark run.

use super::abandoned::Search;
use super::capacity::Capacity;
use super::cluster::arrivals::Arrivals;
use super::cluster::callers::CallerGap;
use super::cluster::gaps::Gap;
use super::cluster::rates::Rate;
use super::cluster::replicated::Cost;
use super::cluster::slow::SlowCost;
use super::gateway::Proxying;
use super::latency::Latency;
use super::libraries::LibraryRates;
use super::merge::MergeRound;
use super::million::{Insert, Snapshot};
use super::rates::Run;
use super::replication::Replication;
use super::shards::moves::Move;
use super::shared::SharedRound;

/// Everything that was measured.
#[derive(Clone, Debug, Default)]
pub(crate) struct Results {
    /// Part `rates`.
    pub runs: Vec<Run>,
    /// Part `latency`.
    pub latencies: Vec<Latency>,
    /// Part `insert`.
    pub inserts: Vec<Insert>,
    /// Part `snapshot`.
    pub snapshots: Vec<Snapshot>,
    /// Part `replication`.
    pub replications: Vec<Replication>,
    /// Part `cluster`: throughput and latency.
    pub cluster_rates: Vec<Rate>,
    /// Part `cluster`: interruptions.
    pub write_gaps: Vec<Gap>,
    /// Part `slow`.
    pub slow_costs: Vec<SlowCost>,
    /// Part `clients`.
    pub caller_gaps: Vec<CallerGap>,
    /// Part `libraries`.
    pub libraries: Vec<LibraryRates>,
    /// Part `gateway`.
    pub proxyings: Vec<Proxying>,
    /// Part `capacity`.
    pub capacities: Vec<Capacity>,
    /// Part `replicated`.
    pub costs: Vec<Cost>,
    /// Part `abandoned`, by size.
    pub searches: Vec<Search>,
    /// Part `arrivals`.
    pub arrivals: Vec<Arrivals>,
    /// Part `merge`.
    pub merges: Vec<MergeRound>,
    /// Part `shared`.
    pub shared: Vec<SharedRound>,
    /// Part `shards`.
    pub moves: Vec<Move>,
}
