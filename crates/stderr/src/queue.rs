//! The lossy queue of `tracing-appender`, with a limit in bytes, a flush, and a count that includes failed writes.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder};

/// A bulk resolution logs one line for each key, and must not lose them while the queue's thread waits for a CPU.
const LINES_MAX: usize = 16_384;
/// The library limits only the number of lines, but the audit line of one command can have a megabyte.
const BYTES_MAX: usize = 4 << 20;
/// stderr counts as blocked once a single write has taken this long.
pub(crate) const BLOCKED_AFTER: Duration = Duration::from_secs(1);
/// The tests' harness finds the thread by this name.
const THREAD_NAME: &str = "idem-stderr";

pub(crate) struct Queue {
    lines: NonBlocking,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// No thread holds this lock during a write.
    state: Mutex<State>,
    emptied: Condvar,
}

#[derive(Default)]
struct State {
    /// Includes the line that is being written.
    queued_bytes: usize,
    writing_since: Option<Instant>,
    dropped_lines: u64,
    /// The part of `dropped_lines` that a warning has counted.
    reported_lines: u64,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    pub(crate) fn start(output: impl Write + Send + 'static, warn: fn(&str)) -> Queue {
        let shared = Arc::<Shared>::default();
        let sink = Sink {
            output,
            warn,
            shared: Arc::clone(&shared),
        };
        let (lines, guard) = NonBlockingBuilder::default()
            .lossy(true)
            .buffered_lines_limit(LINES_MAX)
            .thread_name(THREAD_NAME)
            .finish(sink);
        // The guard's destructor reports a full queue with `println!`, which blocks if stdout is the same pipe.
        std::mem::forget(guard);
        Queue { lines, shared }
    }

    pub(crate) fn push(&self, line: &[u8]) {
        let mut state = self.shared.state();
        if state.queued_bytes + line.len() <= BYTES_MAX && self.try_send(line) {
            state.queued_bytes += line.len();
        } else {
            state.dropped_lines += 1;
        }
    }

    /// The library reports a full queue only by its counter, so the caller holds the lock.
    fn try_send(&self, line: &[u8]) -> bool {
        let counter = self.lines.error_counter();
        let before = counter.dropped_lines();
        self.lines.clone().write_all(line).is_ok() && counter.dropped_lines() == before
    }

    /// Returns false if lines remain at `deadline`. An output that is already known to be blocked costs no time.
    pub(crate) fn flush(&self, deadline: Instant) -> bool {
        let mut state = self.shared.state();
        while state.queued_bytes > 0 {
            let now = Instant::now();
            let blocked_at = state.writing_since.unwrap_or(now) + BLOCKED_AFTER;
            let Some(left) = deadline.min(blocked_at).checked_duration_since(now) else {
                return false;
            };
            let woken = self.shared.emptied.wait_timeout(state, left);
            state = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
        true
    }

    pub(crate) fn dropped_lines(&self) -> u64 {
        self.shared.state().dropped_lines
    }
}

/// The output, as the queue's thread sees it.
struct Sink<W> {
    output: W,
    warn: fn(&str),
    shared: Arc<Shared>,
}

impl<W: Write> Write for Sink<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.shared.state().writing_since = Some(Instant::now());
        let is_written = self.output.write_all(line).is_ok();

        let mut state = self.shared.state();
        state.writing_since = None;
        state.dropped_lines += u64::from(!is_written);
        let count = state.dropped_lines - state.reported_lines;
        // After a failed write, the warning would fail too, and cause the next one.
        if is_written && count > 0 && state.queued_bytes == line.len() {
            state.reported_lines = state.dropped_lines;
            drop(state);
            // This line still counts as queued, so a flush also waits for the warning.
            (self.warn)(&format!(
                "dropped {count} log lines because stderr was blocked or closed; check the log collector"
            ));
            state = self.shared.state();
        }
        state.queued_bytes -= line.len();
        if state.queued_bytes == 0 {
            self.shared.emptied.notify_all();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn each_line_is_written_or_counted_and_both_limits_hold() {
        // A pipe holds 64 KiB, or 1 MiB with the largest pages.
        const PIPE_BYTES_MAX: usize = 1 << 20;
        for (line_bytes, count) in [(50, 4 * LINES_MAX), (100_000, 100)] {
            let (mut reader, writer) = io::pipe().unwrap();
            let queue = Queue::start(writer, |_| {});
            let line = vec![b'x'; line_bytes];
            (0..count).for_each(|_| queue.push(&line));
            assert!(!queue.flush(Instant::now()));

            let kept_bytes = (count - usize::try_from(queue.dropped_lines()).unwrap()) * line_bytes;
            assert!(kept_bytes <= BYTES_MAX.min(LINES_MAX * line_bytes) + PIPE_BYTES_MAX);
            reader.read_exact(&mut vec![0; kept_bytes]).unwrap();
            while !queue.flush(Instant::now() + BLOCKED_AFTER) {}
        }
    }
}
