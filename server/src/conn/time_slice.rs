//! Limits the work of one connection before it yields to the other tasks.
//!
//! A *time slice* lasts until the connection waits or yields. It spans several reads, so that a fast sender cannot
//! monopolize the thread. A *batch* is the commands of a time slice that run within one borrow of the core.

use std::time::Duration;

use crate::os::clock::boot_time;

/// Maximum commands per time slice.
const COMMANDS_MAX: usize = 128;
/// A time slice ends after the read that reaches this many bytes.
const READ_BYTES_MAX: usize = 64 << 10;
/// A batch ends after the reply that exceeds this many bytes.
const REPLY_BYTES_MAX: usize = 128 << 10;
/// Maximum duration of a batch. One SCAN step can cost as much as ten thousand GETs.
const TIME_MAX: Duration = Duration::from_millis(1);

/// A connection's work since it last yielded.
#[derive(Debug, Default)]
pub(super) struct TimeSlice {
    commands: usize,
    read_bytes: usize,
}

/// A connection's work since it borrowed the core.
#[derive(Debug)]
pub(super) struct CommandBatch {
    /// The [`boot_time`] at the start of the batch.
    began: Duration,
    executed: usize,
}

impl TimeSlice {
    pub(super) fn begin(&mut self) {
        *self = TimeSlice::default();
    }

    pub(super) fn note_read(&mut self, bytes: usize) {
        self.read_bytes += bytes;
    }

    /// Whether the connection must yield before it reads again.
    pub(super) fn has_read_enough(&self) -> bool {
        self.read_bytes >= READ_BYTES_MAX
    }

    pub(super) fn note_command(&mut self, batch: &mut CommandBatch) {
        self.commands += 1;
        batch.executed += 1;
    }

    /// Whether the connection must yield before its next command. `reply_bytes` is the output of this batch.
    pub(super) fn is_over(&self, batch: &CommandBatch, reply_bytes: usize) -> bool {
        self.commands >= COMMANDS_MAX
            || reply_bytes > REPLY_BYTES_MAX
            || (!batch.is_first() && boot_time().saturating_sub(batch.began) > TIME_MAX)
    }
}

impl CommandBatch {
    /// Starts a batch at the given [`boot_time`].
    pub(super) fn begin(boot: Duration) -> CommandBatch {
        CommandBatch {
            began: boot,
            executed: 0,
        }
    }

    /// Whether the next command is the first of the batch.
    pub(super) fn is_first(&self) -> bool {
        self.executed == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_ends_the_time_slice() {
        let mut slice = TimeSlice::default();
        let mut batch = CommandBatch::begin(boot_time());
        assert!(!slice.is_over(&batch, REPLY_BYTES_MAX));
        assert!(slice.is_over(&batch, REPLY_BYTES_MAX + 1));
        (0..COMMANDS_MAX).for_each(|_| slice.note_command(&mut batch));
        assert!(slice.is_over(&batch, 0));
        slice.begin();
        let mut late = CommandBatch::begin(batch.began.saturating_sub(TIME_MAX * 2));
        assert!(!slice.is_over(&late, 0), "each batch runs at least one command");
        slice.note_command(&mut late);
        assert!(slice.is_over(&late, 0));
        slice.note_read(READ_BYTES_MAX - 1);
        assert!(!slice.has_read_enough());
        slice.note_read(1);
        assert!(slice.has_read_enough());
    }
}
