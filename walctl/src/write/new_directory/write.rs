//! Writes a state into an empty directory.

use idem_cli::text::now_ms;
use idem_engine::snapshot::SnapshotCursor;
use idem_protocol::control::{Control, PendingChange};
use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::{Lsn, UnixMs};
use idem_wal::control::ControlFile;
use idem_wal::recovery::OpenParams;
use idem_wal::recovery::restore::{Origin, Restoration};
use idem_wal::storage::Storage;

use crate::read::state::State;
use crate::terminal::exit::{Context, Result};

const CHUNK_BYTES: usize = 1 << 20;
/// The size of the first segment. The server creates later segments with its configured size.
const SEGMENT_BYTES: u64 = 1 << 20;
/// An upper bound for the control file, the directories, and the snapshot's header and trailer.
const METADATA_BYTES: u64 = 256 << 10;

/// The disk space that [`write()`] needs, without the result files.
pub(crate) fn required_bytes(state: &State) -> u64 {
    let items: u64 = chunks(
        state,
        state.lsn,
        &mut SnapshotCursor::new(&state.keyspace, state.lsn),
    )
    .map(|chunk| chunk.len() as u64)
    .sum();
    items + SEGMENT_BYTES + METADATA_BYTES
}

/// Writes the snapshot, the first segment and the control file, then shuts the log down cleanly.
///
/// The state's files must be sealed, and be in the directory before a server starts.
pub(crate) fn write(storage: &impl Storage, state: &State, origin: &Origin) -> Result<Control> {
    let params = OpenParams {
        now: state.time,
        segment_bytes: SEGMENT_BYTES,
        entropy: Box::new(|| random().expect("the random source already worked for the node id")),
    };
    let (restoration, mut writer) =
        Restoration::begin(storage, origin.clone(), params).context("creating the log")?;
    let catalog = state.keyspace.catalog();
    assert!(
        catalog.drafts().next().is_none(),
        "every item is in a sealed file"
    );
    assert!(
        catalog.listed().all(|file| file.id.seal < origin.lsn),
        "the snapshot lists every file"
    );
    let mut cursor = SnapshotCursor::new(&state.keyspace, origin.lsn);
    for chunk in chunks(state, origin.lsn, &mut cursor) {
        writer.items(&chunk).context("writing the snapshot")?;
    }
    let trailer = SnapshotTrailer {
        end_lsn: origin.lsn,
        epoch: origin.epoch(),
        end_crc: origin.last_record_crc,
        log_time: origin.log_time,
        history: origin.history.clone(),
        databases: cursor.counts().to_vec(),
    };
    let snapshot = writer.finish(&trailer).context("writing the snapshot")?;
    let mut opened = restoration.finish(&snapshot).context("starting the new epoch")?;
    opened.writer.shut_down().context("closing the log")?;
    Ok(opened.control.read())
}

/// Stores the present time. The server would otherwise take the age of the backup for a wrong clock, and refuse to start.
pub(crate) fn confirm_date(storage: &impl Storage, mut control: Control) -> Result<()> {
    control.pending_change = PendingChange::Restore {
        at: UnixMs::new(now_ms()),
    };
    ControlFile::create(storage.clone(), control).context("writing the control file")?;
    Ok(())
}

/// The encoded snapshot items, in chunks.
fn chunks(state: &State, at: Lsn, cursor: &mut SnapshotCursor) -> impl Iterator<Item = Vec<u8>> {
    let mut done = false;
    std::iter::from_fn(move || {
        if done {
            return None;
        }
        let mut chunk = Vec::new();
        done = cursor.step(&state.keyspace, at, state.time, CHUNK_BYTES, &mut chunk);
        Some(chunk)
    })
}

pub(super) fn random() -> Result<[u8; 16]> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).context("reading random bytes")?;
    Ok(bytes)
}
