//! Ends a tool on a signal.

use std::io;
use std::task::Poll;

use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

/// Makes SIGTERM and SIGINT end process 1 of a container. The kernel drops each signal for which that process has no handler.
pub fn exit_on_signals_as_process_1() {
    if std::process::id() == 1 {
        // The tool still works without the handlers.
        let _ = exit_on_signals(&[SignalKind::terminate(), SignalKind::interrupt()], || ());
    }
}

/// Makes each of these signals call `clean_up` and exit with the code that a shell reports for it.
///
/// # Errors
/// The operating system rejects a handler or the thread.
pub fn exit_on_signals(kinds: &[SignalKind], clean_up: fn()) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_io().build()?;
    let mut handlers = Vec::new();
    for kind in kinds {
        let _context = runtime.enter();
        handlers.push((kind.as_raw_value(), signal(*kind)?));
    }
    let first = std::future::poll_fn(move |context| {
        let mut handlers = handlers.iter_mut();
        let received =
            handlers.find_map(|(number, handler)| handler.poll_recv(context).is_ready().then_some(*number));
        received.map_or(Poll::Pending, Poll::Ready)
    });
    // The main thread may be blocked, for example at a question.
    std::thread::Builder::new().spawn(move || {
        let number = runtime.block_on(first);
        clean_up();
        std::process::exit(128 + number)
    })?;
    Ok(())
}
