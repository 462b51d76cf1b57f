//! Reads result files on a pool of threads.

use std::sync::LazyLock;

use tokio::runtime::{Builder, Runtime};

use crate::os::platform;

/// The number of concurrent reads. Each needs a thread and a file descriptor.
const READERS_MAX: usize = 16;

/// The readers' nice value, relative to the process. All readers together then weigh less than two other threads.
const NICER: i32 = 10;

/// A caller passes at most this many loads at a time, so that a long MGET shares the readers with other commands.
pub(crate) const READS_PER_TURN: usize = 64;

/// Only the blocking threads of this runtime are used. They start on demand, and end when they are idle.
static POOL: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_current_thread()
        .max_blocking_threads(READERS_MAX)
        .thread_name("idem-read")
        .on_thread_start(yield_to_other_threads)
        .build()
        .expect("a runtime without drivers needs no resources")
});

/// With few cores, many busy readers would otherwise delay the command thread and the wal thread, and thus every client.
fn yield_to_other_threads() {
    platform::lower_thread_priority(NICER);
}

/// Runs a blocking `job` on a reader's thread. Callers get their turns in order.
pub(crate) fn spawn_read(job: impl FnOnce() + Send + 'static) {
    POOL.spawn_blocking(job);
}
