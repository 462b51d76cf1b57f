//! The snapshot schedule, and the thread that writes a snapshot file.

pub(crate) mod writer;

use std::time::{Duration, Instant};

use idem_engine::snapshot::{Conditions, Due, Schedule};
use idem_protocol::lsn::Lsn;
use tokio::sync::oneshot;

use crate::os::clock::wall_time;

/// The delay of the next automatic snapshot after a failure. SAVE and BGSAVE ignore it.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The snapshot schedule, its statistics, and the clients that wait in SAVE.
pub struct Snapshots {
    running_since: Option<Instant>,
    /// The core loop must spawn the snapshot task.
    requested: bool,
    /// Another snapshot follows the running one (`BGSAVE SCHEDULE`).
    scheduled: bool,
    /// The ids of the clients that wait for the running snapshot.
    savers: Vec<u64>,
    /// The ids of the clients that wait for the scheduled snapshot.
    next_savers: Vec<u64>,
    /// The start lsn of the snapshot being published, and the channel for the result.
    publishing: Option<(Lsn, oneshot::Sender<Result<(), String>>)>,
    schedule: Schedule,
    /// The bytes that the running snapshot has encoded.
    running_bytes: u64,
    not_before: Option<Instant>,
    last_saved_seconds: u64,
    last_failed: bool,
    last_took: Option<Duration>,
    count: u64,
    records_at_last: u64,
    /// Present while the running snapshot waits for the log.
    progress: Option<oneshot::Sender<()>>,
}

impl Snapshots {
    /// `loaded` is the start lsn and the length of the snapshot that the start has loaded.
    pub fn new(loaded: Option<(Lsn, u64)>) -> Snapshots {
        let mut schedule = Schedule::default();
        loaded.inspect(|(start, bytes)| schedule.published(*start, *bytes));
        Snapshots {
            running_since: None,
            requested: false,
            scheduled: false,
            savers: Vec::new(),
            next_savers: Vec::new(),
            publishing: None,
            schedule,
            running_bytes: 0,
            not_before: None,
            last_saved_seconds: wall_time().get() / 1000,
            last_failed: false,
            last_took: None,
            count: 0,
            records_at_last: 0,
            progress: None,
        }
    }

    /// Whether a snapshot is running or about to start.
    pub fn is_running(&self) -> bool {
        self.running_since.is_some()
    }

    /// The age of the running snapshot.
    pub fn running_for(&self) -> Option<Duration> {
        self.running_since.map(|since| since.elapsed())
    }

    /// The time of the last successful snapshot in Unix seconds. Before the first one, this is the server's start time.
    pub fn last_saved_seconds(&self) -> u64 {
        self.last_saved_seconds
    }

    /// Whether the last snapshot failed.
    pub fn last_failed(&self) -> bool {
        self.last_failed
    }

    /// The duration of the last snapshot.
    pub fn last_took(&self) -> Option<Duration> {
        self.last_took
    }

    /// The start lsn of the newest snapshot.
    pub fn last_start(&self) -> Option<Lsn> {
        self.schedule.newest()
    }

    /// The bytes that the running snapshot has encoded, or 0.
    pub(crate) fn running_bytes(&self) -> u64 {
        self.running_bytes
    }

    pub(crate) fn note_encoded(&mut self, bytes: usize) {
        self.running_bytes += bytes as u64;
    }

    /// The number of records that this process had written when the last successful snapshot began.
    pub fn records_at_last(&self) -> u64 {
        self.records_at_last
    }

    /// Snapshots written by this process.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Starts a snapshot, or schedules one if another is running. `saver` is a client that waits for the result.
    pub fn request(&mut self, saver: Option<u64>) {
        self.scheduled = self.is_running();
        match saver {
            Some(saver) if self.scheduled => self.next_savers.push(saver),
            Some(saver) => self.savers.push(saver),
            None => {}
        }
        self.start();
    }

    /// Starts a snapshot if one is due. After [`Due::AfterAppend`], a primary must append a record.
    pub fn start_if_due(&mut self, conditions: Conditions, now: Instant) -> Due {
        if self.is_running() || self.not_before.is_some_and(|at| now < at) {
            return Due::No;
        }
        let due = self.schedule.check(conditions);
        if due == Due::Now {
            self.start();
        }
        due
    }

    /// Ends the delay after a failure, because disk space was freed.
    pub(crate) fn retry_now(&mut self) {
        self.not_before = None;
    }

    fn start(&mut self) {
        if !self.is_running() {
            self.running_since = Some(Instant::now());
            self.requested = true;
        }
    }

    /// Returns true once per snapshot. The core loop must then spawn the snapshot task.
    pub fn take_request(&mut self) -> bool {
        std::mem::take(&mut self.requested)
    }

    /// Receives the housekeeping thread's result for the snapshot that begins at `start`.
    pub fn published(&mut self, start: Lsn, result: Result<(), String>) {
        if let Some((_, waiter)) = self.publishing.take_if(|(publishing, _)| *publishing == start) {
            // The receiver is gone during a shutdown. The snapshot is still valid.
            let _ = waiter.send(result);
        }
    }

    /// Returns the channel for the housekeeping thread's result.
    pub(crate) fn await_publication(&mut self, start: Lsn) -> oneshot::Receiver<Result<(), String>> {
        let (sender, published) = oneshot::channel();
        self.publishing = Some((start, sender));
        published
    }

    /// Returns a channel that closes when the log advances or a spill ends.
    pub(crate) fn await_progress(&mut self) -> oneshot::Receiver<()> {
        let (sender, progress) = oneshot::channel();
        self.progress = Some(sender);
        progress
    }

    /// Wakes a snapshot that waits for the log.
    pub(crate) fn note_progress(&mut self) {
        self.progress = None;
    }

    /// Ends the running snapshot, and returns the clients that wait for it. `published` has its start lsn and length,
    /// or is `None` after a failure. `records` is the number of records that this process had written when the snapshot began.
    pub(crate) fn finish(&mut self, published: Option<(Lsn, u64)>, records: u64) -> Vec<u64> {
        self.last_took = self.running_since.take().map(|since| since.elapsed());
        (self.last_failed, self.running_bytes) = (published.is_none(), 0);
        self.not_before = self.last_failed.then(|| Instant::now() + RETRY_AFTER);
        if let Some((start, bytes)) = published {
            self.count += 1;
            self.schedule.published(start, bytes);
            self.records_at_last = records;
            // Clients poll LASTSAVE until it changes, so two snapshots within one second need different values.
            self.last_saved_seconds = (wall_time().get() / 1000).max(self.last_saved_seconds + 1);
        }
        if std::mem::take(&mut self.scheduled) {
            self.start();
        }
        std::mem::replace(&mut self.savers, std::mem::take(&mut self.next_savers))
    }
}

#[cfg(test)]
mod tests {
    use super::Snapshots;
    use idem_protocol::lsn::Lsn;

    #[test]
    fn only_a_successful_snapshot_increases_the_save_time() {
        let mut snapshots = Snapshots::new(None);
        for start in [Some(Lsn::ZERO), None, Some(Lsn::ZERO), Some(Lsn::ZERO)] {
            let before = snapshots.last_saved_seconds();
            snapshots.request(None);
            assert_eq!(snapshots.last_saved_seconds(), before);
            snapshots.finish(start.map(|start| (start, 0)), 0);
            assert_eq!(snapshots.last_saved_seconds() > before, start.is_some());
        }
    }

    #[test]
    fn publication_ignores_results_of_other_snapshots() {
        for result in [Ok(()), Err("no space".to_owned())] {
            let mut snapshots = Snapshots::new(None);
            let mut published = snapshots.await_publication(Lsn::new(70));
            for other in [0, 69, 71] {
                snapshots.published(Lsn::new(other), Err("another".to_owned()));
                snapshots.published(Lsn::new(other), Ok(()));
                assert!(
                    published.try_recv().is_err(),
                    "lsn {other} ended the snapshot of lsn 70"
                );
            }
            snapshots.published(Lsn::new(70), result.clone());
            assert_eq!(published.try_recv(), Ok(result));
            // A second result is ignored.
            snapshots.published(Lsn::new(70), Err("late".to_owned()));
        }
    }
}
