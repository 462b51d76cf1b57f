//! Hides the items that records after damage have replaced.

use std::collections::BTreeSet;

use idem_protocol::results::{Bucket, Budget, ListedFile, Place, Read};
use idem_protocol::snapshot::SnapshotItem;
use idem_results::{Params, ResultFile, inspect};

use super::data::State;
use crate::terminal::exit::{Error, Result};

/// The memory holds only the filters of the indexes that serve this many files.
const FILES_PER_SEARCH: usize = 1024;

impl State {
    /// Adds the tombstones for `files`, which were sealed before the damage. Returns the files whose keys are unreadable.
    pub(crate) fn hide_replaced_items(&mut self, files: &[ListedFile]) -> Result<Vec<ListedFile>> {
        let mut unreadable = Vec::new();
        if self.salvaged.is_empty() {
            return Ok(unreadable);
        }
        let mut tombstones = Vec::new();
        for files in files.chunks(FILES_PER_SEARCH) {
            for listed in self.search_index(files, &mut tombstones) {
                let scanned = ResultFile::open(&self.source, &listed).and_then(|mut file| {
                    file.each_key(|entry| {
                        if self.salvaged.contains_key(&(entry.db, entry.key.into())) {
                            let place = Place {
                                position: entry.position,
                                class: listed.id.class,
                            };
                            tombstones.push((place, Bucket::of(entry.db, entry.key)));
                        }
                    })
                });
                match scanned {
                    Ok(()) => {}
                    Err(fault) if fault.is_transient() => return Err(Error::failed(fault.to_string())),
                    Err(_) => unreadable.push(listed),
                }
            }
        }
        for (place, bucket) in tombstones {
            self.keyspace
                .load(self.time, 0, &SnapshotItem::Tombstone(place, bucket));
        }
        Ok(unreadable)
    }

    /// Looks the salvaged keys up in the source's index. Returns the files for which it has no sure answer.
    ///
    /// A lookup gives only a key's newest item. The older ones were hidden or had expired before the damage.
    fn search_index(&self, files: &[ListedFile], found: &mut Vec<(Place, Bucket)>) -> BTreeSet<ListedFile> {
        // Each index stores its own hash key.
        let inspection = inspect(&self.source, files, Params::new([0; 16]));
        let mut doubts = BTreeSet::new();
        for (db, key) in self.salvaged.keys() {
            let read = Read::Key {
                db: *db,
                key: key.clone(),
            };
            let mut budget = Budget::UNLIMITED;
            let answer = inspection.reader.read(&read, &mut budget, &mut Vec::new());
            found.extend(answer.items.iter().map(|item| (item.place, Bucket::of(*db, key))));
            doubts.extend(answer.doubts);
        }
        let mut unanswered = inspection.unindexed;
        unanswered.extend(files.iter().filter(|file| doubts.contains(&file.id)));
        unanswered
    }
}
