//! The histograms of the log and the result files. They outlive a restart inside the process.

use idem_http_server::{Exposition, Histogram};

const DISK_SECONDS: &[f64] = &[
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0,
];
const GROUP_RECORDS: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 1024.0, 4096.0];

/// The core observes the values, and the metrics thread reads them.
pub(crate) struct Histograms {
    pub(super) sync_seconds: Histogram,
    pub(super) read_seconds: Histogram,
    pub(super) group_records: Histogram,
}

impl Histograms {
    pub(crate) fn new() -> Histograms {
        Histograms {
            sync_seconds: Histogram::new(DISK_SECONDS),
            read_seconds: Histogram::new(DISK_SECONDS),
            group_records: Histogram::new(GROUP_RECORDS),
        }
    }

    pub(crate) fn expose(&self, page: &mut Exposition) {
        page.add_histogram(
            "idem_wal_sync_duration_seconds",
            "Duration of log syncs.",
            &self.sync_seconds,
        );
        page.add_histogram(
            "idem_results_read_duration_seconds",
            "Duration of reads of results on disk.",
            &self.read_seconds,
        );
        page.add_histogram(
            "idem_wal_commit_group_records",
            "Records per commit group.",
            &self.group_records,
        );
    }
}
