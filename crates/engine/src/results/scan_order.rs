//! The order in which SCAN visits the keys that the table's hash order does not cover.
//!
//! Each key block gets a number when its file is indexed. An edit can make a key *return* from a file to the table, where
//! the scan has already passed. That key gets a number too. A key thus moves only to higher numbers, and no scan misses it.

use std::collections::BTreeMap;
use std::sync::Arc;

use idem_protocol::results::ListedFile;

/// The memory of a returned key beside its bytes: its reference counts, and its entries in two B-trees.
const KEY_OVERHEAD_BYTES: u64 = 112;

#[derive(Debug, Default)]
pub(crate) struct ScanOrder {
    next: u64,
    /// The indexed files, by the number after their last block.
    pub(super) files: BTreeMap<u64, ListedFile>,
    returned: BTreeMap<u64, (u8, Arc<[u8]>)>,
    numbers: BTreeMap<u8, BTreeMap<Arc<[u8]>, u64>>,
    prune_from: u64,
    /// The memory of the returned keys.
    pub(crate) key_bytes: u64,
}

impl ScanOrder {
    /// Returns the file's key in `files`.
    pub(super) fn add_file(&mut self, file: ListedFile) -> u64 {
        self.next = self.next.saturating_add(file.blocks);
        self.files.insert(self.next, file);
        self.next
    }

    /// The files with blocks from the number `from` on. Each comes with the number of its first block.
    pub(crate) fn files(&self, from: u64) -> impl Iterator<Item = (u64, &ListedFile)> {
        self.files
            .range(from.saturating_add(1)..)
            .map(|(end, file)| (end - file.blocks, file))
    }

    pub(crate) fn add_key(&mut self, db: u8, key: &[u8]) {
        self.remove_key(db, key);
        self.key_bytes += KEY_OVERHEAD_BYTES + key.len() as u64;
        let key = Arc::<[u8]>::from(key);
        self.numbers
            .entry(db)
            .or_default()
            .insert(Arc::clone(&key), self.next);
        self.returned.insert(self.next, (db, key));
        self.next = self.next.saturating_add(1);
    }

    pub(crate) fn remove_key(&mut self, db: u8, key: &[u8]) {
        if let Some(number) = self.numbers.get_mut(&db).and_then(|keys| keys.remove(key)) {
            self.returned.remove(&number);
            self.key_bytes -= KEY_OVERHEAD_BYTES + key.len() as u64;
        }
    }

    pub(crate) fn has_key(&self, db: u8, key: &[u8]) -> bool {
        self.numbers.get(&db).is_some_and(|keys| keys.contains_key(key))
    }

    /// The returned keys from the number `from` on. Some may have left the table again.
    pub(crate) fn keys(&self, from: u64) -> impl Iterator<Item = (u64, u8, &[u8])> {
        self.returned
            .range(from..)
            .map(|(number, (db, key))| (*number, *db, &**key))
    }

    /// Returns each returned key in turn, and `None` between two rounds.
    pub(crate) fn next_to_prune(&mut self) -> Option<(u8, Arc<[u8]>)> {
        let next = self.returned.range(self.prune_from..).next();
        self.prune_from = next.map_or(0, |(number, _)| number.saturating_add(1));
        next.map(|(_, key)| key.clone())
    }
}
