//! Downloads result files, for a full copy and for a repair.
//!
//! A file arrives under a temporary name. It gets its real name only after its check and its sync.

use std::{io, thread};

use idem_link::LinkError;
use idem_link::follower::FollowerStep;
use idem_protocol::repl::Message;
use idem_protocol::results::{FileId, ListedFile};
use idem_wal::WriteError::Retry;
use idem_wal::results;
use idem_wal::storage::durable::sync_file;
use idem_wal::storage::{Dir, DiskFile, DiskStorage, Storage};

use crate::receiver::Receiver;

/// A sender accepts this many unanswered requests.
pub(crate) const BATCH_FILES: usize = 32;

/// A file that differs from its entry in the snapshot.
pub(crate) struct Damaged {
    pub(crate) id: FileId,
    pub(crate) reason: io::Error,
    /// The end of the file is missing, and with it the keys.
    pub(crate) is_truncated: bool,
}

/// Downloads `batch` in one round trip, and returns the files that it has stored. The caller syncs the directory.
///
/// `accepts` decides whether a damaged file is stored too. An error can leave files with temporary names.
pub(crate) fn download(
    receiver: &mut Receiver,
    storage: &DiskStorage,
    batch: &[ListedFile],
    mut accepts: impl FnMut(Damaged) -> Result<bool, LinkError>,
) -> Result<Vec<FileId>, LinkError> {
    assert!(batch.len() <= BATCH_FILES, "the sender would close the link");
    for listed in batch {
        receiver.send(&Message::WantFile(Some(listed.id)));
    }
    let mut received = Vec::new();
    for listed in batch {
        let size = match receiver.next_step()? {
            FollowerStep::ResultFile { id, size } if id == listed.id => size.min(listed.bytes),
            _ => return Err(LinkError::unexpected_message()),
        };
        let name = results::incoming_name(listed.id);
        let file = receiver.receive_file(storage, Dir::Results, &name, size)?;
        let written = storage.open(Dir::Results, &name).map_err(Retry)?;
        let is_accepted = match results::check(written, listed, &mut || receiver.acknowledge()) {
            Ok(()) => true,
            Err(reason) => accepts(Damaged {
                id: listed.id,
                reason,
                is_truncated: size < listed.bytes,
            })?,
        };
        if is_accepted {
            received.push((listed.id, file));
        } else {
            storage.remove(Dir::Results, &name).map_err(Retry)?;
        }
    }
    sync_together(storage, &received)?;
    let ids = Vec::from_iter(received.into_iter().map(|(id, _)| id));
    for id in &ids {
        storage
            .rename(Dir::Results, &results::incoming_name(*id), &id.name())
            .map_err(Retry)?;
    }
    Ok(ids)
}

/// The error for a download that does not begin, because the disk has too little room.
pub(crate) fn no_space() -> LinkError {
    Retry(rustix::io::Errno::NOSPC.into()).into()
}

/// The file system serves concurrent syncs with one commit of its journal.
fn sync_together(storage: &DiskStorage, files: &[(FileId, DiskFile)]) -> Result<(), LinkError> {
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for (id, file) in files {
            let sync = move || sync_file(storage, file, Dir::Results, &id.name());
            match thread::Builder::new().spawn_scoped(scope, sync) {
                Ok(thread) => threads.push(thread),
                // The process cannot start another thread.
                Err(_) => sync()?,
            }
        }
        for thread in threads {
            thread.join().expect("a sync does not panic")?;
        }
        Ok(())
    })
}
