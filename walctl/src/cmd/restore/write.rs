//! Writes a state into an empty directory.

use idem_engine::snapshot::SnapshotCursor;
use idem_protocol::snapshot::SnapshotTrailer;
use idem_wal::recovery::OpenParams;
use idem_wal::recovery::restore::{Origin, Restoration};
use idem_wal::storage::DiskStorage;

use super::results;
use crate::exit::{Context, Result};
use crate::source::Source;
use crate::state::State;

const CHUNK_BYTES: usize = 1 << 20;
/// The size of the first segment. The server creates later segments with its configured size.
const SEGMENT_BYTES: u64 = 1 << 20;
/// An upper bound for the control file, the directories, and the snapshot's header and trailer.
const METADATA_BYTES: u64 = 256 << 10;

/// The disk space that [`write()`] needs.
pub(super) fn required_bytes(state: &State) -> u64 {
    let items: u64 = chunks(state, &mut SnapshotCursor::new())
        .map(|chunk| chunk.len() as u64)
        .sum();
    items + results::required_bytes(state) + SEGMENT_BYTES + METADATA_BYTES
}

/// Writes the result files, the snapshot, the first segment and the control file, then shuts the log down cleanly.
pub(super) fn write(
    source: &Source,
    storage: &DiskStorage,
    state: &mut State,
    origin: &Origin,
) -> Result<()> {
    let params = OpenParams {
        now: state.time,
        segment_bytes: SEGMENT_BYTES,
        entropy: Box::new(|| random().expect("the random source already worked for the node id")),
    };
    let (restoration, mut writer) =
        Restoration::begin(storage, origin.clone(), params).context("creating the log")?;
    let files = results::write(source, storage, state)?;
    let mut cursor = SnapshotCursor::new();
    for chunk in chunks(state, &mut cursor) {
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
    let snapshot = writer.finish(&trailer, &files).context("writing the snapshot")?;
    let mut opened = restoration.finish(&snapshot).context("starting the new epoch")?;
    opened.writer.shut_down().context("closing the log")?;
    Ok(())
}

/// The encoded snapshot items, in chunks.
fn chunks(state: &State, cursor: &mut SnapshotCursor) -> impl Iterator<Item = Vec<u8>> {
    let mut done = false;
    std::iter::from_fn(move || {
        (!done).then(|| {
            let mut chunk = Vec::new();
            done = cursor.step(&state.keyspace, state.lsn, state.time, CHUNK_BYTES, &mut chunk);
            chunk
        })
    })
}

pub(super) fn random() -> Result<[u8; 16]> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).context("reading random bytes")?;
    Ok(bytes)
}
