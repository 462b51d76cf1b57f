//! Exit codes, and the immediate exit after a fatal error.

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

/// The exit status. The codes are stable; `docs/reference/server.md` lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The server shut down on request and wrote the clean mark.
    Clean = 0,
    /// A failure at run time: port in use, directory not writable, no space at the start, a failed sync.
    Failure = 1,
    /// A configuration error. This includes a `dir` that is a file and a log that needs more databases.
    Usage = 2,
    /// Recovery refused the data directory; the verdict has been printed.
    Refused = 3,
    /// Another process holds the lock of the data directory.
    Locked = 4,
    /// A flag is unknown, has an invalid value, or contradicts another flag.
    WrongFlag = idem_options::WRONG_FLAG as isize,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

/// Exits immediately with [`Exit::Failure`]. Any thread may call this function.
///
/// After a failed sync, the contents of the disk are unknown, so the server must not acknowledge anything more.
/// Destructors do not run: they would sync again, and a second sync can succeed although the data is lost.
pub fn end_at_once(reason: &str) -> ! {
    end_after("", reason)
}

/// `details` are whole lines, which precede the reason.
fn end_after(details: &str, reason: &str) -> ! {
    // Only the first caller prints its reason. Later errors are usually consequences of the first.
    static ENDING: AtomicBool = AtomicBool::new(false);
    while ENDING.swap(true, Ordering::SeqCst) {
        std::thread::park();
    }
    // This bypasses the logger because another thread may hold the logger's lock. A blocked stderr delays the exit by a
    // second. The failed thread stays here meanwhile, so no reply can depend on its work.
    idem_stderr::write_last(&format!(
        "{details}FATAL {reason}; the server exits without sending further replies\n"
    ));
    std::process::exit(Exit::Failure as i32)
}

/// Makes every panic end the process before it unwinds. After a panic of the wal thread, the server would serve reads
/// but never sync again. After a panic of a task, it would serve a half-changed keyspace.
pub fn exit_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        end_after(&idem_stderr::describe(panic), "a thread panicked")
    }));
}
