//! Statistics about connections, traffic and log syncs. INFO and `/metrics` report them.

mod figures;
mod histograms;
mod page;
mod result_reads;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use idem_engine::results::Catalog;
use idem_protocol::results::{Answer, Read};
use idem_protocol::{ClusterId, Epoch, HistoryEntry, Lsn};
use idem_wal::storage::{Dir, Storage, StorageFile};

pub(crate) use self::histograms::Histograms;
pub(crate) use self::page::{Metric, Page, approximate};
use self::result_reads::ResultReads;

/// The samples for the command rate. At one per tick they cover about 1.6 seconds, as in Redis.
const RATE_SAMPLES: usize = 16;

const SAMPLE_GAP_MIN: Duration = Duration::from_millis(50);

/// The upper bound of the sync histogram: one minute.
const SYNC_USEC_MAX: u64 = 60_000_000;

/// INFO lists the ends of this many epochs.
const EPOCHS_MAX: usize = 16;

/// Values that are fixed at startup.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// 40 hex digits, new for each process.
    pub run_id: String,
    /// Port that clients connect to.
    pub tcp_port: u16,
    /// The cluster that the log belongs to.
    pub cluster: ClusterId,
}

/// The counters that `CONFIG RESETSTAT` resets.
#[derive(Debug, Default)]
struct Totals {
    accepted: u64,
    rejected: u64,
    /// Bytes received from clients.
    input_bytes: u64,
    /// Bytes sent to clients.
    output_bytes: u64,
    query_limit_drops: u64,
    output_limit_drops: u64,
    syncs: u64,
    sync_usec_total: u64,
    sync_full: u64,
    sync_partial_ok: u64,
    sync_partial_err: u64,
    groups: u64,
    /// The records of these groups.
    group_records: u64,
}

/// The server's statistics.
pub struct Stats {
    pub(crate) result_reads: ResultReads,
    identity: Identity,
    started: Instant,
    totals: Totals,
    elections_won: u64,
    /// Present if the server has a metrics port.
    histograms: Option<Arc<Histograms>>,
    records: u64,
    sync_usec: Histogram<u64>,
    /// The number of commands at recent instants.
    samples: VecDeque<(Instant, u64)>,
    log_segments: u64,
    log_bytes: u64,
    /// The newest epochs of the log, oldest first.
    epochs: Vec<HistoryEntry>,
    last_recovery: Option<[HistoryEntry; 2]>,
    promotions: Vec<Epoch>,
    ancestors: Vec<ClusterId>,
    has_disk_error: bool,
    write_wait: Duration,
    /// Since this time, every tick has seen writes wait for a spare segment or the result files.
    space_wait_since: Option<Instant>,
}

impl Stats {
    /// Starts all counters at zero.
    pub fn new(identity: Identity) -> Stats {
        Stats {
            result_reads: ResultReads::new(),
            identity,
            started: Instant::now(),
            totals: Totals::default(),
            elections_won: 0,
            histograms: None,
            records: 0,
            sync_usec: Histogram::new_with_bounds(1, SYNC_USEC_MAX, 2)
                .expect("the bounds and the precision are valid"),
            samples: VecDeque::with_capacity(RATE_SAMPLES),
            log_segments: 0,
            log_bytes: 0,
            epochs: Vec::new(),
            last_recovery: None,
            promotions: Vec::new(),
            ancestors: Vec::new(),
            has_disk_error: false,
            write_wait: Duration::ZERO,
            space_wait_since: None,
        }
    }

    /// Values that are fixed at startup.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Completes the identity once the log is open.
    pub fn set_cluster(&mut self, cluster: ClusterId) {
        self.identity.cluster = cluster;
    }

    /// The age of this run.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Counts the bytes received from a client and sent to it.
    pub fn count_traffic(&mut self, input_bytes: usize, output_bytes: usize) {
        self.totals.input_bytes += input_bytes as u64;
        self.totals.output_bytes += output_bytes as u64;
    }

    /// Counts reads of result files that `took` this long together.
    pub(crate) fn count_result_reads(
        &mut self,
        answers: &[(Read, Answer)],
        catalog: &Catalog,
        took: Duration,
    ) {
        let (reads, usec) = self.result_reads.count(answers, catalog, took);
        if let Some(histograms) = &self.histograms {
            (0..reads).for_each(|_| histograms.read_seconds.observe(approximate(usec) / 1e6));
        }
    }

    /// Also records syncs, reads and groups in `histograms` from now on.
    pub(crate) fn set_histograms(&mut self, histograms: Arc<Histograms>) {
        self.histograms = Some(histograms);
    }

    /// Counts an accepted connection.
    pub fn count_accepted(&mut self) {
        self.totals.accepted += 1;
    }

    /// Counts a connection rejected by `maxclients`.
    pub fn count_rejected(&mut self) {
        self.totals.rejected += 1;
    }

    /// Counts a connection closed by `client-query-buffer-limit`.
    pub fn count_query_limit(&mut self) {
        self.totals.query_limit_drops += 1;
    }

    /// Counts a connection closed by `client-output-buffer-limit`.
    pub fn count_output_limit(&mut self) {
        self.totals.output_limit_drops += 1;
    }

    /// Counts an epoch that this cluster node began.
    pub fn count_election(&mut self) {
        self.elections_won += 1;
    }

    /// Counts a sync that took `usec` microseconds.
    pub fn count_sync(&mut self, usec: u64) {
        self.totals.syncs += 1;
        self.totals.sync_usec_total += usec;
        self.sync_usec.saturating_record(usec.max(1));
        if let Some(histograms) = &self.histograms {
            histograms.sync_seconds.observe(approximate(usec) / 1e6);
        }
    }

    /// Counts a replica that has joined.
    pub fn count_replica(&mut self, is_copying: bool, had_log: bool) {
        self.totals.sync_full += u64::from(is_copying);
        self.totals.sync_partial_ok += u64::from(!is_copying);
        self.totals.sync_partial_err += u64::from(is_copying && had_log);
    }

    /// Counts a written group and its records.
    pub fn count_group(&mut self, records: u64) {
        self.totals.groups += 1;
        self.totals.group_records += records;
        self.records += records;
        if let Some(histograms) = &self.histograms {
            histograms.group_records.observe(approximate(records));
        }
    }

    /// Resets totals, averages and rates for `CONFIG RESETSTAT`. Gauges are not reset.
    pub fn reset_totals(&mut self) {
        self.totals = Totals::default();
        self.sync_usec.reset();
        self.result_reads = ResultReads::new();
        self.samples.clear();
    }

    /// Records written by this process.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Whether the wal thread cannot write or a spare segment allocation has failed.
    pub fn has_disk_error(&self) -> bool {
        self.has_disk_error
    }

    /// Takes the newest epochs from the log's history. Only a new copy changes the ancestors, and it has another epoch.
    pub(crate) fn set_past(&mut self, history: &[HistoryEntry], ancestors: &[ClusterId]) {
        if self.epochs.last() != history.last() {
            self.epochs = history[history.len().saturating_sub(EPOCHS_MAX)..].to_vec();
            self.ancestors = ancestors.to_vec();
            // A restore and the first start after it are one recovery, with several epochs of one node.
            let begins_recovery = |pair: &&[HistoryEntry]| {
                pair[1].is_recovery && !(pair[0].is_recovery && pair[0].node == pair[1].node)
            };
            self.last_recovery = history
                .windows(2)
                .rfind(begins_recovery)
                .map(|pair| [pair[0], pair[1]]);
            // The mark of a recovery would miss a planned switch, and would include the repair of a primary's own log.
            let is_promotion = |pair: &&[HistoryEntry]| pair[0].node != pair[1].node;
            let promotions = history.windows(2).filter(is_promotion).map(|pair| pair[1].epoch);
            self.promotions = promotions.rev().take(EPOCHS_MAX).collect();
        }
    }

    /// The recent epochs in which another server has taken over, the newest first.
    pub(crate) fn promotions(&self) -> &[Epoch] {
        &self.promotions
    }

    /// The epoch that the log has left by its last [recovery](HistoryEntry::is_recovery), and the one that it has begun.
    pub(crate) fn last_recovery(&self) -> Option<[HistoryEntry; 2]> {
        self.last_recovery
    }

    /// The logs from which a restore or a repair has made this one.
    pub(crate) fn ancestors(&self) -> &[ClusterId] {
        &self.ancestors
    }

    /// The recent epochs that have ended, each with the lsn of its end.
    pub(crate) fn ended_epochs(&self) -> impl Iterator<Item = (Epoch, Lsn)> {
        self.epochs
            .windows(2)
            .map(|pair| (pair[0].epoch, pair[1].first_lsn))
    }

    /// Sets [`Stats::has_disk_error`].
    pub fn set_disk_error(&mut self, has_disk_error: bool) {
        self.has_disk_error = has_disk_error;
    }

    /// The age of the unfinished log write at the last tick, or zero. Readiness, INFO and the metrics all read this
    /// sample, so they agree.
    pub(crate) fn write_wait(&self) -> Duration {
        self.write_wait
    }

    /// Notes whether writes wait for a spare segment or the result files. Such a wait has no unfinished log write.
    pub(crate) fn note_space_wait(&mut self, is_waiting: bool, now: Instant) {
        self.space_wait_since = is_waiting.then(|| self.space_wait_since.unwrap_or(now));
    }

    pub(crate) fn set_write_wait(&mut self, age: Duration) {
        self.write_wait = age;
    }

    /// Records the size of the log directory.
    pub fn set_log_size(&mut self, segments: u64, bytes: u64) {
        self.log_segments = segments;
        self.log_bytes = bytes;
    }

    /// Samples the total of commands for their rate. The core calls this at least ten times a second.
    pub fn sample(&mut self, at: Instant, commands: u64) {
        // Background work ticks the core more often, which would shorten the window.
        if self
            .samples
            .back()
            .is_some_and(|(last, _)| at < *last + SAMPLE_GAP_MIN)
        {
            return;
        }
        if self.samples.len() == RATE_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((at, commands));
    }

    /// Commands per second.
    fn command_rate(&self) -> f64 {
        match (self.samples.front(), self.samples.back()) {
            (Some((began, first)), Some((ended, last))) if began < ended => {
                approximate(last.saturating_sub(*first)) / ended.duration_since(*began).as_secs_f64()
            }
            _ => 0.0,
        }
    }
}

/// Returns the number of segments and the total size of all log files. Blocks on the disk.
///
/// # Errors
/// The directory cannot be read. Files that are deleted concurrently are skipped.
pub fn log_size<S: Storage>(storage: &S) -> io::Result<(u64, u64)> {
    let (mut segments, mut bytes) = (0, 0);
    for name in storage.list(Dir::Wal)? {
        if let Ok(file) = storage.open(Dir::Wal, &name) {
            bytes += file.len()?;
            segments += u64::from(idem_protocol::wal::parse_segment_name(&name).is_some());
        }
    }
    Ok((segments, bytes))
}

#[cfg(test)]
mod tests {
    use super::{Identity, Stats, approximate};
    use std::time::{Duration, Instant};

    #[test]
    fn rates_are_over_the_samples_kept() {
        let mut stats = Stats::new(Identity::default());
        let start = Instant::now();
        for tick in 0..100_u32 {
            stats.sample(start + Duration::from_millis(100) * tick, u64::from(tick) * 50);
        }
        assert_eq!(stats.command_rate().round(), 500.0);
        assert_eq!(approximate(3), 3.0);
    }

    #[test]
    fn reset_keeps_the_record_count() {
        let mut stats = Stats::new(Identity::default());
        stats.count_accepted();
        stats.count_sync(70);
        stats.count_group(10);
        stats.count_traffic(5, 0);
        stats.reset_totals();
        assert_eq!(
            (
                stats.totals.accepted,
                stats.totals.syncs,
                stats.totals.input_bytes
            ),
            (0, 0, 0)
        );
        assert_eq!(stats.sync_usec.max(), 0);
        assert_eq!(
            stats.records(),
            10,
            "changes since the last snapshot are not reset"
        );
        stats.count_group(3);
        assert_eq!((stats.totals.group_records, stats.totals.groups), (3, 1));
    }
}
