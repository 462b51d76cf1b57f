//! Lets the server, the gateway and `walctl fetch` write to stderr without waiting for its reader.
//!
//! A pipe holds 64 KiB. If a log collector hangs, the next write to that pipe blocks, and with it the thread that serves the
//! clients. After [`start`], a line therefore goes into a bounded queue, and only the queue's own thread writes to stderr.
//!
//! # Invariants
//! * [`write`] never waits. It drops a line that does not fit, and [`dropped_lines`] counts it.
//! * The lines keep their order, and each is written with one call.
//! * A program calls [`flush`] or [`write_last`] before it exits, so a working stderr gets every line. Both give up on a blocked one.
//!
//! The queue is global, because a process has only one stderr.

#![forbid(unsafe_code)]

mod queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

use self::queue::{BLOCKED_AFTER, Queue};

/// The name of the metric for [`dropped_lines`].
pub const DROPPED_METRIC: &str = "idem_stderr_dropped_lines_total";
/// The description of that metric.
pub const DROPPED_HELP: &str = "Log lines that were dropped because stderr was blocked or closed.";

/// A reader that is slow, but not blocked, delays an exit by at most this time.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

static QUEUE: OnceLock<Queue> = OnceLock::new();

/// Calls [`flush`] when `main` returns or unwinds.
#[derive(Debug)]
#[must_use]
pub struct FlushOnDrop(());

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        flush();
    }
}

/// Starts the queue, and sends the messages of panics through it.
///
/// When stderr has caught up after a loss, the queue calls `warn` with a message that counts the dropped lines. The program
/// logs that message in its own format.
pub fn start(warn: fn(&str)) -> FlushOnDrop {
    QUEUE.get_or_init(|| Queue::start(io::stderr(), warn));
    std::panic::set_hook(Box::new(|panic| write(describe(panic).as_bytes())));
    FlushOnDrop(())
}

/// The lines that Rust prints for a panic.
pub fn describe(panic: &PanicHookInfo<'_>) -> String {
    let thread = std::thread::current();
    let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &backtrace.to_string();
    }
    text
}

/// Queues a line with its newline. Without [`start`], this writes the line directly, and ignores a closed stderr.
pub fn write(line: &[u8]) {
    match QUEUE.get() {
        Some(queue) => queue.push(line),
        None => _ = io::stderr().write_all(line),
    }
}

/// Writes the reason for an exit. It first empties the queue, which could have no room for that line.
pub fn write_last(line: &str) {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    flush_until(deadline);
    write(line.as_bytes());
    flush_until(deadline);
}

/// Waits until stderr has taken all queued lines. Returns false if stderr is blocked or too slow.
pub fn flush() -> bool {
    flush_until(Instant::now() + FLUSH_TIMEOUT)
}

fn flush_until(deadline: Instant) -> bool {
    QUEUE.get().is_none_or(|queue| queue.flush(deadline))
}

/// The number of lines that the queue had no room for, or that stderr has rejected.
pub fn dropped_lines() -> u64 {
    QUEUE.get().map_or(0, Queue::dropped_lines)
}

/// Prints the ready line on stdout, after the lines of the start and before all later ones.
///
/// stdout can be the same blocked pipe as stderr. The program then continues, and the line follows when the pipe has room.
pub fn print_ready_line(line: String) {
    let is_flushed = flush();
    let (printed, wait) = mpsc::channel();
    std::thread::spawn(move || {
        // A closed stdout does not stop the program.
        let _ = io::stdout().write_all((line + "\n").as_bytes());
        let _ = printed.send(());
    });
    if is_flushed {
        let _ = wait.recv_timeout(BLOCKED_AFTER);
    }
}

/// The writer for a logger that passes one whole line to each call, as `tracing-subscriber` does.
#[derive(Clone, Copy, Debug, Default)]
pub struct Writer;

impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        write(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
