//! Waits until a program has written the log lines that it has queued.
//!
//! The server, the gateway and `walctl fetch` log through a queue, so a reply can overtake the line of its command. A test that
//! expects the line would then fail now and then, and a test that expects no such line would pass wrongly.

use std::fs;
use std::time::{Duration, Instant};

/// A program that logs without a pause never has an empty queue.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns `read()` from a moment at which the queue of the process was empty. `read` must empty a pipe.
///
/// Queueing a line wakes the queue's thread, which sleeps again only when the queue is empty or the pipe is full. In the second
/// case, the next `read` has more bytes. A process without such a thread is read at once.
pub fn read_flushed<T: AsRef<[u8]>>(pid: u32, read: impl Fn() -> T) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let earlier_bytes = read().as_ref().len();
        let state = thread_state(pid);
        let log = read();
        let is_busy = match state {
            Some('S') => log.as_ref().len() > earlier_bytes,
            // A tracer stops the thread at each system call.
            Some('R' | 'D' | 't') => true,
            _ => false,
        };
        if !is_busy || Instant::now() >= deadline {
            return log;
        }
        std::thread::sleep(Duration::from_micros(200));
    }
}

fn thread_state(pid: u32) -> Option<char> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten();
    threads
        .filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok())
        .find_map(|stat| stat.split_once("(idem-stderr) ")?.1.chars().next())
}
