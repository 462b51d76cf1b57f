//! The statistics of snapshots, and the thread that writes a snapshot file.

pub(crate) mod writer;

use std::time::{Duration, Instant};

use crate::os::clock::wall_time;

/// The statistics of snapshots, and the clients that wait in SAVE.
#[derive(Default)]
pub struct Snapshots {
    running_since: Option<Instant>,
    /// The store has not heard of a request yet.
    requested: bool,
    /// Another snapshot follows the running one (`BGSAVE SCHEDULE`).
    scheduled: bool,
    /// A client has asked for the running snapshot.
    is_manual: bool,
    /// The ids of the clients that wait for the running snapshot.
    savers: Vec<u64>,
    /// The ids of the clients that wait for the scheduled snapshot.
    next_savers: Vec<u64>,
    last_saved_seconds: u64,
    pub(crate) last_failed: bool,
    pub(crate) last_took: Option<Duration>,
    pub(crate) count: u64,
    /// The records that this process had written when the last successful snapshot began.
    pub(crate) records_at_last: u64,
    records_at_start: u64,
}

impl Snapshots {
    pub(crate) fn new() -> Snapshots {
        Snapshots {
            last_saved_seconds: wall_time().get() / 1000,
            ..Snapshots::default()
        }
    }

    /// Whether a snapshot is running or about to start.
    pub fn is_running(&self) -> bool {
        self.running_since.is_some()
    }

    /// Whether a snapshot that a client has asked for is not done yet. An automatic one must not make a request fail.
    pub fn is_requested(&self) -> bool {
        self.is_manual || self.scheduled
    }

    /// The age of the running snapshot.
    pub fn running_for(&self) -> Option<Duration> {
        self.running_since.map(|since| since.elapsed())
    }

    /// The time of the last successful snapshot in Unix seconds. Before the first one, this is the server's start time.
    pub fn last_saved_seconds(&self) -> u64 {
        self.last_saved_seconds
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

    fn start(&mut self) {
        if !self.is_running() {
            self.running_since = Some(Instant::now());
            self.requested = true;
            self.is_manual = true;
        }
    }

    /// Returns true once per requested snapshot. The caller then asks the store for it.
    pub fn take_request(&mut self) -> bool {
        std::mem::take(&mut self.requested)
    }

    /// Notes the start of a snapshot. This process has written `records` so far.
    pub(crate) fn begin(&mut self, records: u64) {
        self.running_since.get_or_insert_with(Instant::now);
        self.records_at_start = records;
    }

    /// Ends the running snapshot, and returns the clients that wait for it.
    pub(crate) fn finish(&mut self, is_published: bool) -> Vec<u64> {
        self.last_took = self.running_since.take().map(|since| since.elapsed());
        self.last_failed = !is_published;
        self.is_manual = false;
        if is_published {
            self.count += 1;
            self.records_at_last = self.records_at_start;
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

    #[test]
    fn only_a_successful_snapshot_increases_the_save_time() {
        let mut snapshots = Snapshots::new();
        for is_published in [true, false, true, true] {
            let before = snapshots.last_saved_seconds();
            snapshots.request(None);
            assert_eq!(snapshots.last_saved_seconds(), before);
            snapshots.finish(is_published);
            assert_eq!(snapshots.last_saved_seconds() > before, is_published);
        }
    }
}
