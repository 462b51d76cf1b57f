//! The histograms of the log. They outlive a restart inside the process.

use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Histogram, HistogramOpts};

const SYNC_SECONDS: &[f64] = &[
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0,
];
const GROUP_RECORDS: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 1024.0, 4096.0];

/// Clones share their buckets. An observation takes no lock.
#[derive(Clone)]
pub(crate) struct Histograms {
    pub(super) sync_seconds: Histogram,
    pub(super) group_records: Histogram,
}

impl Histograms {
    pub(crate) fn new() -> Histograms {
        let histogram = |name: &str, help: &str, buckets: &[f64]| {
            Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets.to_vec()))
                .expect("the name and the buckets are valid")
        };
        Histograms {
            sync_seconds: histogram(
                "idem_wal_sync_duration_seconds",
                "Duration of log syncs.",
                SYNC_SECONDS,
            ),
            group_records: histogram(
                "idem_wal_commit_group_records",
                "Records per commit group.",
                GROUP_RECORDS,
            ),
        }
    }

    pub(crate) fn families(&self) -> impl Iterator<Item = MetricFamily> {
        [&self.sync_seconds, &self.group_records]
            .into_iter()
            .flat_map(Collector::collect)
    }
}
