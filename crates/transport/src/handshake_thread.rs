//! The thread that computes the TLS handshakes of accepted connections.
//!
//! A handshake costs as much as hundreds of commands, and needs no password. On its own thread, a flood of handshakes
//! delays only other handshakes. Each connection has at most one job in the queue.

use std::io;
use std::sync::LazyLock;
use std::sync::mpsc::{Sender, channel};

use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// If the thread cannot start, the receiver is dropped, and every job fails.
static JOBS: LazyLock<Sender<Job>> = LazyLock::new(|| {
    let (sender, jobs) = channel::<Job>();
    let thread = std::thread::Builder::new().name("idem-handshake".to_owned());
    let _ = thread.spawn(move || jobs.into_iter().for_each(|job| job()));
    sender
});

/// Runs `work` on the thread, unless the caller has dropped the future by then.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    let _ = JOBS.send(Box::new(move || {
        if !sender.is_closed() {
            let _ = sender.send(work());
        }
    }));
    result
        .await
        .map_err(|_| io::Error::other("the thread for TLS handshakes is not running"))
}
