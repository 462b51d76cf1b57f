//! Gives the new directory its own result files, so that it does not depend on its source.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io;

use idem_engine::results::{Load, Spiller};
use idem_protocol::results::{FileId, ListedFile};
use idem_protocol::wal::{DeleteReason, Record};
use idem_wal::results::{self, ResultWriter};
use idem_wal::storage::{Dir, DiskStorage, Storage, StorageFile};

use crate::exit::{Context, Error, Result};
use crate::output::note;
use crate::source::Source;
use crate::state::{Checksum, State};

/// The length of new files: the server's default for `wal-segment-bytes`.
const FILE_BYTES: u64 = 64 << 20;

/// Reads every result, and takes the lost ones from the log if it has them.
///
/// A damaged file that has lost no key's result then leaves `state.files`. Its records are rewritten instead of copied.
pub(super) fn check_and_repair(source: &Source, state: &mut State) -> Result<Checksum> {
    let mut checksum = state.checksum()?;
    if let lost_before @ 1.. = checksum.lost.len() {
        state.find_in_log(source, &checksum.lost)?;
        checksum = state.checksum()?;
        if let count @ 1.. = lost_before.saturating_sub(checksum.lost.len()) {
            note!("{count} damaged or missing results were recovered from the log");
        }
    }
    let with_losses = BTreeSet::from_iter(checksum.lost.iter().map(|reference| reference.file));
    let is_copied =
        |file: &ListedFile| with_losses.contains(&file.id) || results::first_fault(source, *file).is_none();
    state.files.retain(is_copied);
    Ok(checksum)
}

/// The files of the source that the state still needs.
fn needed_files(state: &State) -> impl Iterator<Item = &ListedFile> {
    state
        .files
        .iter()
        .filter(|file| state.keyspace.refers_to(file.id))
}

/// The records in the source's log and in its repaired files.
fn to_rewrite(state: &State) -> impl Iterator<Item = Load> {
    let copied = BTreeSet::from_iter(state.files.iter().map(|file| file.id));
    state
        .keyspace
        .spilled_in_file_order()
        .filter_map(move |(db, entry)| {
            let reference = entry
                .reference()
                .filter(|reference| !copied.contains(&reference.file))?;
            let key = entry.key().into();
            Some(Load { db, key, reference })
        })
}

/// The disk space that [`write()`] needs.
pub(super) fn required_bytes(state: &State) -> u64 {
    let copied: u64 = needed_files(state).map(|file| file.bytes).sum();
    copied
        + to_rewrite(state)
            .map(|load| load.reference.item_bytes(&load.key))
            .sum::<u64>()
}

/// Copies the needed files as they are, and spills the other records like a server. Returns the synced files.
pub(super) fn write(source: &Source, storage: &DiskStorage, state: &mut State) -> Result<Vec<ListedFile>> {
    let copied = copy_files(source, storage, state)?;
    let mut spiller = Spiller::new([0, 1, 2, 3].map(|index| RandomState::new().hash_one(index)));
    spiller.configure(&state.keyspace, state.resident_bytes_max().max(1), FILE_BYTES);
    spiller.adopt(&state.keyspace, &state.files, &copied);
    let mut writer = ResultWriter::new(storage.clone());
    let mut spill = |spiller: &mut Spiller, state: &mut State| -> Result<()> {
        while let Some(spill) = spiller.next_spill(&state.keyspace, state.time) {
            writer.perform(&spill).context("writing a result file")?;
            spiller.finish(&mut state.keyspace, &spill, true);
        }
        Ok(())
    };
    for Load { db, key, reference } in to_rewrite(state).collect::<Vec<_>>() {
        // An expired entry's item may be damaged. The snapshot omits that entry.
        if state.get(db, &key).is_none() {
            let (key, reason) = (&*key, DeleteReason::Command);
            state
                .keyspace
                .apply(state.time, db, &Record::Delete { key, reason });
            continue;
        }
        let value = state.read(db, &key, reference)?.context("reading a result")?;
        state.keyspace.unspill(db, &key, reference, &value);
        if spiller.is_behind(&state.keyspace) {
            spill(&mut spiller, state)?;
        }
    }
    spiller.begin_snapshot(&state.keyspace);
    loop {
        match spiller.snapshot_list() {
            Some(files) => return Ok(files),
            None => spill(&mut spiller, state)?,
        }
    }
}

/// Returns the length of each copy. A missing file stays missing.
///
/// A file that is listed as lost may be back, so it is copied whole.
fn copy_files(source: &Source, storage: &DiskStorage, state: &State) -> Result<BTreeMap<FileId, u64>> {
    let mut copied = BTreeMap::new();
    for listed in needed_files(state) {
        let name = listed.id.name();
        let from = match source.open(Dir::Results, &name) {
            Err(_) if state.is_overtaken() => return Err(Error::Overtaken),
            Err(error) if results::is_lost(&error) => continue,
            opened => opened.context(source.describe(Dir::Results, &name))?,
        };
        let copy = || -> io::Result<u64> {
            storage.create_dir(Dir::Results)?;
            let (to, bytes) = (storage.create(Dir::Results, &name)?, from.len()?);
            from.copy_to(Dir::Results, &to, bytes)?;
            to.sync_data().map(|()| bytes)
        };
        copied.insert(listed.id, copy().context(format_args!("copying results/{name}"))?);
    }
    if !copied.is_empty() {
        let synced = storage
            .sync_dir(Dir::Results)
            .and_then(|()| storage.sync_dir(Dir::Root));
        synced.context("syncing results/")?;
    }
    Ok(copied)
}
