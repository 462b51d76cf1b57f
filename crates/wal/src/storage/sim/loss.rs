//! The effects of a power loss and of page cache eviction.

use super::super::Dir;
use super::platter::{NameOp, Platter, apply_names};
use std::sync::Arc;

/// A change that [`super::SimDisk::power_loss`] can lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsynced {
    /// A dirty page.
    Page {
        /// The number of versions since the last successful sync.
        versions: usize,
    },
    /// A truncation.
    Truncation,
    /// A directory operation.
    Name,
}

impl Unsynced {
    /// The number of versions that can survive.
    pub fn versions(&self) -> usize {
        match self {
            Unsynced::Page { versions } => *versions,
            Unsynced::Truncation | Unsynced::Name => 1,
        }
    }
}

impl Platter {
    pub(super) fn power_loss(&mut self, keep: &mut dyn FnMut(&Unsynced) -> usize) {
        let page_bytes = self.page_bytes;
        for file in self.files.values_mut() {
            let file = Arc::make_mut(file);
            if let Some(bytes) = file.truncated_to.take()
                && keep(&Unsynced::Truncation) > 0
            {
                file.durable.truncate(bytes);
            }
            for (page, versions) in std::mem::take(&mut file.dirty) {
                let change = Unsynced::Page {
                    versions: versions.len(),
                };
                let surviving = keep(&change).min(versions.len());
                if let Some(version) = surviving.checked_sub(1).and_then(|index| versions.get(index)) {
                    file.persist(page, page_bytes, version);
                }
            }
            file.volatile = file.durable.clone();
        }
        for dir in Dir::ALL {
            let unsynced = std::mem::take(&mut self.names_mut(dir).unsynced);
            for op in unsynced {
                if keep(&Unsynced::Name) == 0 {
                    continue;
                }
                match op {
                    NameOp::Names(changes) => apply_names(&mut self.names_mut(dir).durable, &changes),
                    NameOp::Make(made) => self.names_mut(made).exists_durably = true,
                }
            }
        }
        for names in self.dirs.values_mut() {
            // Losing a directory's entry loses its files.
            if !names.exists_durably {
                names.durable.clear();
            }
            names.exists = names.exists_durably;
            names.volatile = names.durable.clone();
        }
    }

    pub(super) fn evict(&mut self, drops: &mut dyn FnMut(usize) -> bool) -> usize {
        let page_bytes = self.page_bytes;
        let mut changed = 0;
        for file in self.files.values_mut() {
            let file = Arc::make_mut(file);
            for page in 0..file.volatile.len().div_ceil(page_bytes) {
                if file.dirty.contains_key(&page) || !drops(page) {
                    continue;
                }
                let from = page * page_bytes;
                let end = file.volatile.len().min(from + page_bytes);
                let mut medium = file
                    .durable
                    .get(from..end.min(file.durable.len()))
                    .unwrap_or(&[])
                    .to_vec();
                medium.resize(end - from, 0);
                if file.volatile[from..end] != medium {
                    file.volatile[from..end].copy_from_slice(&medium);
                    changed += 1;
                }
            }
        }
        changed
    }
}
