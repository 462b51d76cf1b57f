//! Checks the result files of a copy that has linked them unread, while that copy follows the primary.
//!
//! The check does not survive the process. The next scheduled renewal then reads the same files.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use idem_protocol::repl::Hello;
use idem_protocol::results::ListedFile;
use idem_replica::{Address, LinkError, repair};
use idem_transport::Dialer;
use idem_wal::results::{self, marks};
use idem_wal::scrub;
use idem_wal::storage::DiskStorage;

use crate::terminal::exit::{Context, Exit, Result};
use crate::terminal::output::note;

/// A running check. Dropping it ends the check after the current file.
pub(super) struct LateCheck {
    thread: JoinHandle<()>,
    is_cancelled: Arc<AtomicBool>,
}

impl LateCheck {
    /// Replaces each damaged one of `files` with that of a peer, or else marks and reports it.
    pub(super) fn begin(
        dir: &Path,
        mut files: Vec<ListedFile>,
        peers: Vec<(Address, Dialer)>,
        hello: Hello,
    ) -> Result<LateCheck> {
        let storage = DiskStorage::open(dir).context(dir.display())?;
        // A copy can lack dead files.
        let present = results::list(&storage).context(dir.display())?;
        files.retain(|file| present.contains(&file.id));
        let is_cancelled = Arc::new(AtomicBool::new(false));
        let must_stop = Arc::clone(&is_cancelled);
        let thread = std::thread::spawn(move || {
            let mut damaged = 0;
            for file in &files {
                if must_stop.load(Ordering::Relaxed) {
                    return;
                }
                let is_intact = make_intact(&storage, file, &peers, &hello);
                damaged += usize::from(!is_intact);
            }
            note!("checked {} result files; {damaged} remain damaged", files.len());
        });
        Ok(LateCheck { thread, is_cancelled })
    }

    pub(super) fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }
}

impl Drop for LateCheck {
    fn drop(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }
}

/// Returns false if the file remains damaged.
fn make_intact(storage: &DiskStorage, file: &ListedFile, peers: &[(Address, Dialer)], hello: &Hello) -> bool {
    let Err(damage) = scrub::check_result_file(storage, file) else {
        return true;
    };
    if let Err(error) = marks::set(storage, file.id) {
        note!(
            "cannot mark results/{} as damaged, so the next fresh copy may link it unread: {error}",
            file.id
        );
    }
    let repaired = repair::fetch(storage, file, peers, hello, &mut results::BadCopies::default());
    match &repaired {
        Ok(()) => note!("replaced the damaged results/{}: {damage}", file.id),
        Err(LinkError::Fatal(error)) => {
            // After a failed sync, this disk may also lose the log that the main thread acknowledges.
            idem_stderr::write_last(&format!("walctl: {error}\n"));
            std::process::exit(Exit::Failed as i32);
        }
        Err(error) => note!(
            "cannot replace results/{} ({error}); walctl verify names the affected keys",
            file.id
        ),
    }
    repaired.is_ok()
}
