//! Counts the records that have expired between a source's end and now. The first start removes them.

use std::collections::BTreeSet;

use idem_protocol::results::Place;
use idem_protocol::{Deadline, UnixMs};
use idem_results::ResultFile;

use crate::read::source::Source;
use crate::read::state::State;
use crate::terminal::exit::Result;

/// A preview must not take time that grows with the results, so it reads the keys of only this many files.
const FILES_READ_MAX: usize = 64;

/// The count is exact for few files, if the records of a class expire in the order in which they were written.
pub(super) fn count(source: &Source, state: &State, now: UnixMs) -> Result<u64> {
    let is_counted = |db, key: &[u8], place, deadline: Deadline| {
        deadline.has_expired(now) && state.shows(db, key, place, deadline)
    };
    let in_table = state.live().filter(|(_, entry)| entry.item().is_none());
    let mut expired = in_table
        .filter(|(_, entry)| entry.deadline().has_expired(now))
        .count() as u64;
    state.each_item_after_base(&mut |item, _| {
        expired += u64::from(is_counted(item.db, &item.key, item.place, item.deadline));
        Ok(())
    })?;

    let mut files = Vec::from_iter(state.files().filter(|file| file.id.seal < state.base));
    files.sort_by_key(|file| file.first);
    let mut finished_classes = BTreeSet::new();
    let mut files_read = 0;
    for file in files {
        let class = file.id.class;
        let is_dead = file.last_deadline.has_expired(now);
        if files_read == FILES_READ_MAX || finished_classes.contains(&class) {
            expired += if is_dead { file.items } else { 0 };
            continue;
        }
        files_read += 1;
        let mut found = 0;
        let read = ResultFile::open(source, &file).and_then(|mut keys| {
            keys.each_key(|entry| {
                let position = entry.position;
                found += u64::from(is_counted(
                    entry.db,
                    entry.key,
                    Place { position, class },
                    entry.deadline,
                ));
            })
        });
        // The report of the loss covers a file whose keys are unreadable.
        if read.is_ok() && found == 0 && !is_dead {
            finished_classes.insert(class);
        }
        expired += found;
    }
    Ok(expired)
}
