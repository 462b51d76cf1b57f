//! The read-only half of a start.

use crate::fault::Fault;
use crate::file::ResultFile;
use crate::index::{Index, Names, Params};
use crate::pages::index_number;
use crate::reader::{ActiveIndex, Reader};
use idem_protocol::results::ListedFile;
use idem_wal::storage::{Dir, Storage};
use std::collections::BTreeSet;

/// What [`inspect`] has found and loaded.
pub struct Inspection<S: Storage> {
    /// The files with neither a valid index nor readable keys, and the reasons. The node must not serve.
    pub unknown: Vec<(ListedFile, Fault)>,
    /// The faults of files and indexes, including those of the unknown files.
    pub faults: Vec<Fault>,
    /// Searches the files that have an index.
    pub reader: Reader<S>,
    /// The files that [`Results::open`](crate::Results::open) will index. The caller may take out dead ones.
    pub unindexed: BTreeSet<ListedFile>,
}

/// Loads the filters, and checks the lengths of the files. `live` has the snapshot's files that are live at the log's end.
pub fn inspect<S: Storage>(storage: &S, live: &[ListedFile], params: Params) -> Inspection<S> {
    inspect_again(storage, live, params, None)
}

/// Like [`inspect`], but shares the filters of `earlier`, a view from before a truncation.
/// The disk and `live` still decide which index serves which file.
pub fn inspect_again<S: Storage>(
    storage: &S,
    live: &[ListedFile],
    mut params: Params,
    earlier: Option<&Reader<S>>,
) -> Inspection<S> {
    let mut unknown = Vec::new();
    let mut faults = Vec::new();
    let mut indexes = Vec::new();
    let mut unindexed: BTreeSet<ListedFile> = live.iter().copied().collect();
    let names = storage.list(Dir::Index).unwrap_or_else(|error| {
        faults.push(Fault::Transient(format!("index/: {error}")));
        Vec::new()
    });
    // A merge has a higher number than its inputs, so inputs that a crash has left are not loaded.
    for number in names.iter().rev().filter_map(|name| index_number(name)) {
        let is_wanted = |stored: &Params, names: &Names| {
            stored.hash_bits == params.hash_bits
                && (indexes.is_empty() || stored.hash_key == params.hash_key)
                && names.files.iter().any(|file| unindexed.contains(file))
        };
        let mut stored = params;
        let reused = earlier
            .and_then(|view| view.find(number))
            .map(|active| &active.index);
        match Index::load(storage, number, reused, &mut stored, is_wanted) {
            Ok(Some(index)) => {
                // The index serves the files that no index with a higher number has taken.
                indexes.push(ActiveIndex::new(index, |file| unindexed.remove(file)));
                params = stored;
            }
            Ok(None) => {}
            Err(fault) => faults.push(fault),
        }
    }
    // An index that failed to open may still have the keys of a damaged file.
    let transient = faults.iter().find(|fault| fault.is_transient()).cloned();
    for listed in live {
        let needs_keys = unindexed.contains(listed);
        let checked = ResultFile::open(storage, listed).and_then(|mut file| {
            if needs_keys {
                file.each_key(|_| ())?;
            }
            faults.extend(file.check_length().err().or(file.damage));
            Ok(())
        });
        if let Err(fault) = checked {
            if needs_keys {
                let reason = transient.as_ref().unwrap_or(&fault);
                unknown.push((*listed, reason.clone()));
            }
            faults.push(fault);
        }
    }
    let indexed = live.iter().map(|file| file.id.seal).max().unwrap_or_default();
    let reader = Reader {
        storage: storage.clone(),
        params,
        indexed,
        indexes,
    };
    Inspection {
        unknown,
        faults,
        reader,
        unindexed,
    }
}
