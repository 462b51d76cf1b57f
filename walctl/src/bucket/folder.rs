//! The objects of one cluster id, as a listing has shown them. Keys are relative to the folder.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use super::manifest::{CopyName, Manifest, checksum, checksum_in};
use super::store::{Object, Store};
use crate::terminal::exit::{Error, Exit, Result};

/// The limit for a manifest or a list, which suffices for a million parts.
const DESCRIPTION_BYTES_MAX: u64 = 128 << 20;

pub(super) struct Folder<'a> {
    store: &'a Store,
    /// Empty, or a name with a slash.
    prefix: String,
    objects: Mutex<BTreeMap<String, Object>>,
    sent_bytes: AtomicU64,
}

impl<'a> Folder<'a> {
    /// An empty `name` stands for the store's URL itself.
    pub(super) fn list(store: &'a Store, name: &str) -> Result<Folder<'a>> {
        let prefix = if name.is_empty() {
            String::new()
        } else {
            format!("{name}/")
        };
        let relative =
            |(key, object): (String, Object)| Some((key.strip_prefix(&prefix)?.to_owned(), object));
        let objects = store.list(name)?.into_iter().filter_map(relative).collect();
        Ok(Folder {
            store,
            objects: Mutex::new(objects),
            prefix,
            sent_bytes: AtomicU64::new(0),
        })
    }

    pub(super) fn url(&self, key: &str) -> String {
        self.store.url(&self.full(key))
    }

    fn full(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    pub(super) fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Object>> {
        self.objects.lock().expect("no thread panics with the lock")
    }

    /// The complete copies, oldest first.
    pub(super) fn copies(&self) -> Vec<CopyName> {
        let mut copies = Vec::from_iter(self.objects().keys().filter_map(|key| CopyName::parse(key)));
        copies.sort();
        copies
    }

    pub(super) fn length(&self, key: &str) -> Option<u64> {
        self.objects().get(key).map(|object| object.bytes)
    }

    pub(super) fn has(&self, key: &str, bytes: u32) -> bool {
        self.length(key) == Some(bytes.into())
    }

    /// Uploads an object, unless the folder has it.
    pub(super) fn add(&self, key: &str, contents: Vec<u8>) -> Result<()> {
        let bytes = contents.len() as u64;
        if self.length(key) != Some(bytes) {
            self.store.put(&self.full(key), contents)?;
            self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
            // The pruning that follows must not take it for old.
            let stored_ms = u64::MAX;
            self.objects().insert(key.to_owned(), Object { bytes, stored_ms });
        }
        Ok(())
    }

    pub(super) fn sent_bytes(&self) -> u64 {
        self.sent_bytes.load(Ordering::Relaxed)
    }

    /// The time of an object's upload, on the bucket's clock.
    pub(super) fn stored_ms(&self, key: &str) -> Result<u64> {
        Ok(self.store.head(&self.full(key))?.stored_ms)
    }

    /// Downloads an object of a known length. A missing one gives [`Exit::Hole`], and another length [`Exit::Rot`].
    pub(super) fn get(&self, key: &str, bytes: u64) -> Result<Vec<u8>> {
        match self.length(key) {
            None => return Err(Error::Failed(Exit::Hole, format!("{} is missing", self.url(key)))),
            Some(found) if found != bytes => return Err(self.damaged(key)),
            Some(_) => {}
        }
        let contents = self.store.get(&self.full(key))?;
        if contents.len() as u64 != bytes {
            return Err(self.damaged(key));
        }
        Ok(contents)
    }

    /// Downloads a manifest or a list, and compares it with the checksum in its key.
    pub(super) fn get_description(&self, key: &str) -> Result<Vec<u8>> {
        let bytes = self.length(key).unwrap_or(0).min(DESCRIPTION_BYTES_MAX);
        let contents = self.get(key, bytes)?;
        if checksum_in(key) != Some(checksum(&contents)) {
            return Err(self.damaged(key));
        }
        Ok(contents)
    }

    pub(super) fn manifest(&self, copy: &CopyName) -> Result<Manifest> {
        Manifest::decode(&self.get_description(&copy.key())?).ok_or_else(|| {
            let url = self.url(&copy.key());
            let message = format!("{url} has an unknown format; use the walctl of the version that wrote it");
            Error::Failed(Exit::Foreign, message)
        })
    }

    pub(super) fn damaged(&self, key: &str) -> Error {
        Error::Failed(Exit::Rot, format!("{} is damaged", self.url(key)))
    }

    pub(super) fn remove(&self, keys: &[String]) -> Result<()> {
        self.store
            .remove(Vec::from_iter(keys.iter().map(|key| self.full(key))))
    }
}
