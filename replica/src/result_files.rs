//! The result files of a full copy. After the snapshot, the receiver asks for each listed file that it lacks.
//!
//! A damaged or missing file does not fail the copy. The receiver marks it, so that its server begins the repair.

use idem_protocol::Lsn;
use idem_protocol::repl::Message;
use idem_protocol::results::ListedFile;
use idem_wal::WriteError;
use idem_wal::results::{self, marks};
use idem_wal::storage::durable::sync_directory;
use idem_wal::storage::{Dir, DiskStorage, Storage};

use crate::error::LinkError;
use crate::follower::Step;
use crate::receiver::Receiver;

/// The name of a file until it is checked and synced.
const TEMPORARY: &str = "copy.tmp";

/// Completes `results/` for the received snapshot that begins at `start`. Calls `warn` for each damaged file.
pub(crate) fn receive(
    receiver: &mut Receiver,
    storage: &DiskStorage,
    start: Lsn,
    warn: fn(&str),
) -> Result<(), LinkError> {
    let listed = results::listed_by(storage, start)
        .map_err(|problem| LinkError::Protocol(format!("the primary's snapshot is invalid: {problem}")))?;
    // An earlier attempt may have copied the files of an older snapshot.
    results::remove_unlisted(storage, |_| true)?;
    if listed.is_empty() {
        return Ok(());
    }
    storage.create_dir(Dir::Results).map_err(WriteError::Retry)?;
    for file in listed {
        // The second attempt shows whether the link or the primary's disk has caused the damage.
        let is_missing = results::file_bytes(storage, file.id).unwrap_or(0) < file.bytes;
        if is_missing
            && fetch(receiver, storage, file)?.is_some()
            && let Some(damage) = fetch(receiver, storage, file)?
        {
            warn(&format!(
                "the primary's results/{} {damage}; the affected keys get IOERR unless another node has them",
                file.id
            ));
            marks::set(storage, file.id).map_err(WriteError::Retry)?;
        }
        if is_missing {
            storage
                .rename(Dir::Results, TEMPORARY, &file.id.name())
                .map_err(WriteError::Retry)?;
        }
        receiver.acknowledge();
    }
    sync_directory(storage, Dir::Results)?;
    receiver.send(&Message::WantFile(None));
    Ok(())
}

/// Receives and syncs one file under the temporary name. Returns a description of its damage.
fn fetch(
    receiver: &mut Receiver,
    storage: &DiskStorage,
    listed: ListedFile,
) -> Result<Option<String>, LinkError> {
    receiver.send(&Message::WantFile(Some(listed.id)));
    let size = match receiver.next_step()? {
        Step::ResultFile { id, size } if id == listed.id && size <= listed.bytes => size,
        _ => return Err(LinkError::unexpected_message()),
    };
    let file = receiver.receive_file(storage, Dir::Results, TEMPORARY, size)?;
    let damage =
        results::first_damage(file, listed.id, &mut receiver.keep_alive()).map_err(WriteError::Retry)?;
    Ok(if size < listed.bytes {
        Some(format!("has {size} of {} bytes", listed.bytes))
    } else {
        damage.map(|offset| format!("is damaged at offset {offset}"))
    })
}
