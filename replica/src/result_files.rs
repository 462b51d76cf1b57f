//! The result files of a full copy. The receiver links those that it has into `next/`, and asks for the others.
//!
//! A hard link needs no space, and leaves the old log complete. Neither log can remove a file of the other one.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use idem_link::LinkError;
use idem_protocol::Lsn;
use idem_protocol::repl::Message;
use idem_protocol::results::{FileId, ListedFile};
use idem_results::has_keys;
use idem_wal::WriteError::Retry;
use idem_wal::results::{self, marks};
use idem_wal::storage::durable::sync_directory;
use idem_wal::storage::{Dir, DiskStorage, Storage};

use crate::download::{BATCH_FILES, Damaged, download, no_space};
use crate::install;
use crate::receiver::Receiver;

/// Small files share one round trip, and are synced together. A batch ends with the file that reaches this size.
const BATCH_BYTES: u64 = 1 << 20;
/// An entry of the index, and its share of the filter.
const INDEX_BYTES_PER_ITEM: u64 = 20;

pub(crate) type Files = BTreeMap<FileId, ListedFile>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDamage {
    AskAgain,
    KeepAndMark,
}

/// The transfer of the files that one snapshot lists.
pub(crate) struct FileTransfer<'a> {
    pub(crate) receiver: &'a mut Receiver,
    pub(crate) next: &'a DiskStorage,
    pub(crate) segment_bytes: u64,
    pub(crate) warn: fn(&str),
}

impl FileTransfer<'_> {
    /// Completes `dir/next/results/` for the snapshot that begins at `start`. Returns the files that both nodes lack.
    pub(crate) fn run(mut self, dir: &Path, start: Lsn) -> Result<Files, LinkError> {
        let listed = results::listed_by(self.next, start).map_err(|problem| {
            LinkError::Protocol(format!("the primary's snapshot is invalid: {problem}"))
        })?;
        let listed = Files::from_iter(listed.into_iter().map(|file| (file.id, file)));
        let mut lacking = listed.clone();
        self.keep_received(&mut lacking)?;
        if !listed.is_empty() {
            self.next.create_dir(Dir::Results).map_err(Retry)?;
        }
        self.link(dir, &mut lacking, is_usable);
        // No scrub marks the files of an old log.
        let is_readable = |old: &DiskStorage, file: &ListedFile| is_usable(old, file) && has_keys(old, file);
        install::diverged_logs(dir).for_each(|old| self.link(&old, &mut lacking, is_readable));
        let old = DiskStorage::open(dir).map_err(Retry)?;
        // The copy may be the repair of an unreadable directory.
        let own = results::list(&old).unwrap_or_default();
        // The start on the new log fails unless it can index the files that the old log lacks.
        let new = listed.values().filter(|file| !own.contains(&file.id));
        let new_items = new.map(|file| file.items).fold(0, u64::saturating_add);
        let index_bytes = new_items.saturating_mul(INDEX_BYTES_PER_ITEM);
        if self.receiver.is_behind(start) && !self.has_room(start, &lacking, index_bytes) {
            // The primary had all these files, so those that it does not list are dead.
            let dead = own
                .into_iter()
                .filter(|id| id.seal < start && !listed.contains_key(id));
            results::discard(&old, dead, &mut || self.receiver.acknowledge())?;
        }
        if !listed.is_empty() {
            // The second request shows whether the link or the primary's disk has caused a damage.
            self.fetch_all(&mut lacking, index_bytes, OnDamage::AskAgain)?;
            self.fetch_all(&mut lacking, index_bytes, OnDamage::KeepAndMark)?;
            sync_directory(self.next, Dir::Results)?;
            self.receiver.send(&Message::WantFile(None));
        }
        Ok(lacking)
    }

    /// Keeps the wanted, intact files of an earlier attempt, and removes all else.
    fn keep_received(&mut self, lacking: &mut Files) -> Result<(), LinkError> {
        // The names are sorted, so a damaged file goes before its mark.
        for name in self.next.list(Dir::Results).map_err(Retry)? {
            match FileId::parse(&name).and_then(|id| lacking.get(&id).copied()) {
                Some(file) if is_usable(self.next, &file) => _ = lacking.remove(&file.id),
                _ => self.next.remove(Dir::Results, &name).map_err(Retry)?,
            }
            self.receiver.acknowledge();
        }
        Ok(())
    }

    /// Takes the files that the log in `dir` has. After any failure, the primary sends the file instead.
    fn link(&mut self, dir: &Path, lacking: &mut Files, is_usable: fn(&DiskStorage, &ListedFile) -> bool) {
        let Ok(old) = DiskStorage::open(dir) else { return };
        let next = self.next.current_path();
        lacking.retain(|id, file| {
            self.receiver.acknowledge();
            let name = Dir::Results.join(&id.name());
            if !is_usable(&old, file) {
                return true;
            }
            let is_linked = fs::hard_link(dir.join(&name), next.join(&name)).is_ok();
            !is_linked
        });
    }

    /// The estimate is generous: a segment can end half empty, and the old log may still create a spare.
    fn has_room(&self, start: Lsn, lacking: &Files, index_bytes: u64) -> bool {
        let log_bytes = self.receiver.primary().durable.get() - start.get();
        let file_bytes = lacking
            .values()
            .map(|file| file.bytes)
            .fold(0, u64::saturating_add);
        let half_empty_log_bytes = 2 * log_bytes;
        let spare_bytes = 3 * self.segment_bytes;
        let needed = file_bytes
            .saturating_add(index_bytes)
            .saturating_add(half_empty_log_bytes)
            .saturating_add(spare_bytes);
        self.next.available_bytes().is_ok_and(|free| free >= needed)
    }

    fn fetch_all(
        &mut self,
        lacking: &mut Files,
        index_bytes: u64,
        on_damage: OnDamage,
    ) -> Result<(), LinkError> {
        let accepts = |Damaged {
                           id,
                           reason,
                           is_truncated,
                       }| {
            if on_damage == OnDamage::AskAgain || is_truncated {
                return Ok(false);
            }
            (self.warn)(&format!(
                "the primary's results/{id} is damaged: {reason}; the affected keys get IOERR unless another node has the file"
            ));
            marks::set(self.next, id).map_err(Retry)?;
            Ok(true)
        };
        // The files outlive a failed attempt, so they must not take the last space of the running server.
        let reserve_bytes = index_bytes.saturating_add(self.segment_bytes);
        let mut wanted = lacking.clone().into_values().peekable();
        while wanted.peek().is_some() {
            let mut batch = Vec::new();
            let mut bytes = 0_u64;
            while let Some(file) = wanted.next_if(|_| batch.len() < BATCH_FILES && bytes < BATCH_BYTES) {
                bytes = bytes.saturating_add(file.bytes);
                batch.push(file);
            }
            if self.next.available_bytes().map_err(Retry)? < bytes.saturating_add(reserve_bytes) {
                return Err(no_space());
            }
            for id in download(self.receiver, self.next, &batch, accepts)? {
                // A start would refuse a live file whose keys are unreadable, so it counts as missing.
                let has_lost_keys = on_damage == OnDamage::KeepAndMark && !has_keys(self.next, &lacking[&id]);
                if !has_lost_keys {
                    lacking.remove(&id);
                }
            }
        }
        Ok(())
    }
}

fn is_usable(storage: &DiskStorage, file: &ListedFile) -> bool {
    results::are_present(storage, &[*file]) && !marks::is_set(storage, file.id)
}
