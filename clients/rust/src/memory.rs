//! An in-memory store for application tests.
//!
//! It shares its transition functions, limits and expiry rule with the server. To simulate failures such as `OOM` or a
//! lost connection, wrap it in a custom [`Store`] that returns [`Error::new`].

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use idem_protocol::idem::NEW_KEY_BYTES_MAX;
use idem_protocol::idem::keep::{self, KeptBegin};
use idem_protocol::idem::transition::{self, Abort, BeginFlags, Complete, Extend, Extension, Pending};
use idem_protocol::idem::{IdemRecord, IdemState, Label, fencing_token};
use idem_protocol::{Deadline, UnixMs};

use crate::error::Error;
use crate::outcome::{Abandoned, Begin, BeginOptions, Inspection, State};
use crate::scan::{ScanCursor, ScanPage};
use crate::store::Store;
use crate::validate;

/// Minimum number of records that triggers a purge of expired records.
const PURGE_RECORDS: usize = 1024;

/// An in-memory store for tests that replies like a server. Clones share their records.
///
/// It has no horizon, so only an operation that is older than nine tenths of its retention counts as forgotten.
#[derive(Clone)]
pub struct MemoryStore {
    shared: Arc<Shared>,
    max_retention: Duration,
}

struct Shared {
    clock: Box<dyn Fn() -> u64 + Send + Sync>,
    state: Mutex<Records>,
}

struct Records {
    by_key: HashMap<Vec<u8>, Entry>,
    /// The number of records that triggers the next purge.
    purge_at: usize,
}

struct Entry {
    fingerprint: Vec<u8>,
    owner: Vec<u8>,
    state: IdemState,
    result: Vec<u8>,
    deadline_ms: u64,
    name: Vec<u8>,
    note: Vec<u8>,
}

impl Entry {
    fn record(&self) -> IdemRecord<'_> {
        IdemRecord {
            state: self.state,
            fingerprint: &self.fingerprint,
            owner: &self.owner,
            result: &self.result,
            label: Label {
                name: &self.name,
                note: &self.note,
            },
        }
    }

    fn inspection(&self, now: u64) -> Inspection {
        Inspection {
            state: if self.state.is_pending() {
                State::Pending
            } else {
                State::Completed
            },
            fingerprint: self.fingerprint.clone(),
            owner: self.owner.clone(),
            deadline_ms: self.deadline_ms,
            ttl: Duration::from_millis(self.deadline_ms - now),
            result_bytes: u64::try_from(self.result.len()).unwrap_or(u64::MAX),
            hold_until_ms: self.state.hold_until_ms(),
            created_ms: self.state.origin().map(|origin| origin.created_ms),
            name: self.name.clone(),
            note: self.note.clone(),
        }
    }

    fn is_abandoned(&self, now: u64) -> bool {
        now < self.deadline_ms && self.state.hold_until_ms().is_some_and(|until_ms| until_ms <= now)
    }

    /// A retry extends the life of a sliding record.
    fn postpone(&mut self, now: u64) {
        if let Some(deadline) = keep::postpone(self.state, Deadline::at(self.deadline_ms), UnixMs::new(now)) {
            self.deadline_ms = deadline.get();
        }
    }
}

impl Default for MemoryStore {
    fn default() -> Self {
        MemoryStore::new()
    }
}

impl fmt::Debug for MemoryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryStore")
            .field("records", &self.lock().by_key.len())
            .finish_non_exhaustive()
    }
}

impl MemoryStore {
    /// Creates an empty store. Like the server's clock, its clock starts at the wall time and is monotonic.
    pub fn new() -> MemoryStore {
        let started = Instant::now();
        let start = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        MemoryStore::with_clock(move || {
            u64::try_from((start + started.elapsed()).as_millis()).unwrap_or(u64::MAX)
        })
    }

    /// Creates an empty store with a custom clock that returns Unix milliseconds. Each command reads the clock once.
    pub fn with_clock(clock: impl Fn() -> u64 + Send + Sync + 'static) -> MemoryStore {
        MemoryStore {
            shared: Arc::new(Shared {
                clock: Box::new(clock),
                state: Mutex::new(Records {
                    by_key: HashMap::new(),
                    purge_at: PURGE_RECORDS,
                }),
            }),
            max_retention: validate::RETENTION_MAX,
        }
    }

    /// Imitates the server's `idem-max-ttl-ms` (default: 7 days). Existing clones are not affected.
    ///
    /// # Errors
    /// `max_retention` is not 1 ms to 90 days in whole milliseconds.
    pub fn with_max_retention(mut self, max_retention: Duration) -> Result<MemoryStore, Error> {
        validate::max_retention(max_retention)?;
        self.max_retention = max_retention;
        Ok(self)
    }

    /// Describes the key's live record, if any. Unlike [`Store::inspect`], it needs no runtime.
    pub fn record(&self, key: &[u8]) -> Option<Inspection> {
        let now = (self.shared.clock)();
        let mut records = self.lock();
        let entry = records
            .live(key, now)
            .filter(|entry| !entry.state.is_released())?;
        Some(entry.inspection(now))
    }

    /// Removes all records, so that the next test can use the same keys. Clones lose them too.
    pub fn clear(&self) {
        self.lock().by_key.clear();
    }

    /// Ignores poisoning: each change is a single step, so a panic cannot leave partial state.
    fn lock(&self) -> MutexGuard<'_, Records> {
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The owner of each record by its key, for idem-http's test helper.
pub fn record_owners(store: &MemoryStore) -> HashMap<Vec<u8>, Vec<u8>> {
    let records = store.lock();
    let entries = records.by_key.iter();
    HashMap::from_iter(entries.map(|(key, entry)| (key.clone(), entry.owner.clone())))
}

/// Lets an operation run again, for idem-http's test helper.
pub fn remove_record(store: &MemoryStore, key: &[u8]) {
    store.lock().by_key.remove(key);
}

impl Store for MemoryStore {
    async fn begin(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        ttl: Duration,
        options: BeginOptions,
    ) -> Result<Begin, Error> {
        validate::attempt(key, fingerprint, owner)?;
        if key.len() > NEW_KEY_BYTES_MAX {
            return Err(Error::invalid(format!(
                "a new key must have at most {NEW_KEY_BYTES_MAX} bytes"
            )));
        }
        let ttl_ms = validate::retention_ms(ttl, self.max_retention)?;
        let hold_ms = options
            .hold
            .map(|hold| validate::hold_ms(hold, ttl))
            .transpose()?;
        let age_ms = validate::age_ms(options, owner)?;
        let repeat_ms = validate::repeat_ms(options)?;
        let kept_begin = hold_ms.filter(|_| options.keep).map(|hold_ms| KeptBegin {
            fingerprint,
            ttl_ms,
            hold_ms,
            age_ms,
            is_sliding: options.sliding,
        });
        let mut records = self.lock();
        // Read under the lock, so that tokens never fall and an ended hold stays ended.
        let now = (self.shared.clock)();
        let live = records.live(key, now).map(|entry| entry.record());
        match transition::begin(live, fingerprint) {
            transition::Begin::Pending => {
                let record = live.expect("only a live record is pending");
                let reply = answer_pending(record, owner, options, now)?;
                let repeat = kept_begin
                    .zip(repeat_ms)
                    .filter(|_| matches!(reply, Begin::Abandoned(_)));
                let takeover = repeat.and_then(|(begin, repeat_ms)| {
                    keep::repeat(begin, repeat_ms, record.state, UnixMs::new(now))
                });
                let entry = records.live(key, now).expect("the record is pending");
                let Some(kept) = takeover else {
                    entry.postpone(now);
                    return Ok(reply);
                };
                (entry.owner, entry.state) = (owner.to_vec(), IdemState::Kept(kept));
                (entry.name, entry.note) = (options.label.name().to_vec(), options.label.note().to_vec());
                entry.deadline_ms = keep::deadline(kept, UnixMs::new(now)).get();
                acquired(options, now)
            }
            transition::Begin::Conflict => Ok(Begin::Conflict),
            transition::Begin::Completed { result } => Ok(Begin::Completed(result.to_vec())),
            transition::Begin::Acquire => {
                let mut entry = Entry {
                    fingerprint: fingerprint.to_vec(),
                    owner: owner.to_vec(),
                    state: IdemState::pending(hold_ms.map(|hold_ms| now.saturating_add(hold_ms))),
                    result: Vec::new(),
                    deadline_ms: now.saturating_add(ttl_ms),
                    name: options.label.name().to_vec(),
                    note: options.label.note().to_vec(),
                };
                if let Some(begin) = kept_begin {
                    let kept = keep::begin(begin, live, None, UnixMs::new(now));
                    let deadline = keep::deadline(kept, UnixMs::new(now));
                    (entry.state, entry.deadline_ms) = (IdemState::Kept(kept), deadline.get());
                }
                let reply = if entry.state.is_forgotten() {
                    entry.owner = keep::forgotten_owner(owner);
                    answer_pending(entry.record(), owner, options, now)?
                } else {
                    acquired(options, now)?
                };
                records.purge(now);
                records.by_key.insert(key.to_vec(), entry);
                Ok(reply)
            }
        }
    }

    async fn complete(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        result: &[u8],
    ) -> Result<bool, Error> {
        validate::attempt(key, fingerprint, owner)?;
        validate::result(result)?;
        let now = (self.shared.clock)();
        let mut records = self.lock();
        let Some(entry) = records.live(key, now) else {
            return Ok(false);
        };
        Ok(
            match transition::complete(Some(entry.record()), fingerprint, owner, result) {
                Complete::Store => {
                    let deadline = Deadline::at(entry.deadline_ms);
                    entry.deadline_ms =
                        keep::completed_deadline(entry.state, deadline, UnixMs::new(now)).get();
                    entry.state = IdemState::Completed;
                    entry.result = result.to_vec();
                    (entry.name, entry.note) = (Vec::new(), Vec::new());
                    true
                }
                Complete::AlreadyStored => true,
                Complete::Refused => false,
            },
        )
    }

    async fn extend(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        hold: Duration,
    ) -> Result<bool, Error> {
        validate::attempt(key, fingerprint, owner)?;
        let hold_ms = validate::hold_ms(hold, self.max_retention)?;
        let mut records = self.lock();
        let now = (self.shared.clock)();
        let Some(entry) = records.live(key, now) else {
            return Ok(false);
        };
        let live = Some((entry.record(), entry.deadline_ms));
        let extension = Extension::HoldUntil(now.saturating_add(hold_ms));
        Ok(
            match transition::extend(live, fingerprint, owner, extension, now) {
                Extend::Store { state, .. } => {
                    entry.state = state;
                    true
                }
                Extend::Unchanged => true,
                Extend::HoldEnded { .. } | Extend::Refused => false,
            },
        )
    }

    async fn abort(&self, key: &[u8], fingerprint: &[u8], owner: &[u8]) -> Result<bool, Error> {
        validate::attempt(key, fingerprint, owner)?;
        let now = (self.shared.clock)();
        let mut records = self.lock();
        let Some(entry) = records.live(key, now) else {
            return Ok(false);
        };
        if transition::abort(Some(entry.record()), fingerprint, owner) == Abort::Refused {
            return Ok(false);
        }
        match keep::abort(entry.state, Deadline::at(entry.deadline_ms), UnixMs::new(now)) {
            (IdemState::Aborted, _) => drop(records.by_key.remove(key)),
            (released, deadline) => (entry.state, entry.deadline_ms) = (released, deadline.get()),
        }
        Ok(true)
    }

    async fn inspect(&self, key: &[u8]) -> Result<Option<Inspection>, Error> {
        validate::key(key)?;
        Ok(self.record(key))
    }

    /// Returns one page, in the order of the keys.
    async fn scan_abandoned(&self, key_prefix: &[u8], name: &[u8], _: ScanCursor) -> Result<ScanPage, Error> {
        let (stored, now) = (self.lock(), (self.shared.clock)());
        let found = stored.by_key.iter().filter(|(key, entry)| {
            key.starts_with(key_prefix) && entry.name == name && entry.is_abandoned(now)
        });
        let mut records = Vec::from_iter(found.map(|(key, entry)| (key.clone(), entry.inspection(now))));
        records.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
        Ok(ScanPage { records, next: None })
    }
}

/// The reply to a BEGIN that finds the pending `record` with its fingerprint.
fn answer_pending(
    record: IdemRecord<'_>,
    owner: &[u8],
    options: BeginOptions,
    now: u64,
) -> Result<Begin, Error> {
    let flags = BeginFlags {
        has_hold: options.hold.is_some(),
        is_retryable: options.retryable,
    };
    Ok(match transition::pending(record, owner, flags, now) {
        Pending::Reacquired => acquired(options, now)?,
        Pending::Running | Pending::TooLate { .. } => Begin::Pending,
        Pending::Abandoned { since_ms } => {
            Abandoned::new(record.owner.to_vec(), since_ms).map_or(Begin::Pending, Begin::Abandoned)
        }
    })
}

fn acquired(options: BeginOptions, now: u64) -> Result<Begin, Error> {
    let fence = options.fence.then(|| fencing_token(0, now)).transpose();
    Ok(Begin::Acquired {
        fence: fence.map_err(|error| Error::invalid(error.to_string()))?,
    })
}

impl Records {
    /// Returns the key's record if it is live, and removes it if it has expired.
    fn live(&mut self, key: &[u8], now: u64) -> Option<&mut Entry> {
        if self.by_key.get(key).is_some_and(|entry| now >= entry.deadline_ms) {
            self.by_key.remove(key);
        }
        self.by_key.get_mut(key)
    }

    /// Removes expired records whenever the map has doubled, which takes amortized constant time.
    fn purge(&mut self, now: u64) {
        if self.by_key.len() < self.purge_at {
            return;
        }
        self.by_key.retain(|_, entry| now < entry.deadline_ms);
        self.purge_at = PURGE_RECORDS.max(self.by_key.len().saturating_mul(2));
    }
}

#[cfg(test)]
mod tests {
    use crate::BeginOptions;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use super::MemoryStore;
    use crate::{Begin, Store};

    const ACQUIRED: Begin = Begin::Acquired { fence: None };

    fn store_with_manual_clock() -> (MemoryStore, Arc<AtomicU64>) {
        let now = Arc::new(AtomicU64::new(1_000));
        let clock = Arc::clone(&now);
        (MemoryStore::with_clock(move || clock.load(Ordering::SeqCst)), now)
    }

    #[tokio::test]
    async fn a_record_expires_exactly_at_its_deadline() {
        let (store, now) = store_with_manual_clock();
        let begin = async |owner: &[u8]| {
            store
                .begin(
                    b"k",
                    b"f",
                    owner,
                    Duration::from_millis(50),
                    BeginOptions::default(),
                )
                .await
                .unwrap()
        };
        assert_eq!(begin(b"a").await, ACQUIRED);
        now.store(1_049, Ordering::SeqCst);
        assert_eq!(begin(b"b").await, Begin::Pending);
        assert_eq!(store.record(b"k").unwrap().ttl, Duration::from_millis(1));
        now.store(1_050, Ordering::SeqCst);
        assert_eq!(store.record(b"k"), None);
        // The first owner loses the record in the same millisecond in which the second can acquire it.
        assert!(!store.complete(b"k", b"f", b"a", b"late").await.unwrap());
        assert_eq!(begin(b"b").await, ACQUIRED);
        assert!(!store.abort(b"k", b"f", b"a").await.unwrap());
        assert!(store.complete(b"k", b"f", b"b", b"").await.unwrap());
        assert_eq!(begin(b"c").await, Begin::Completed(Vec::new()));
    }

    #[tokio::test]
    async fn expired_records_do_not_accumulate() {
        let (store, now) = store_with_manual_clock();
        for number in 0..100_000_u64 {
            let key = number.to_le_bytes();
            let reply = store
                .begin(
                    &key,
                    b"f",
                    b"o",
                    Duration::from_millis(10),
                    BeginOptions::default(),
                )
                .await;
            assert_eq!(reply.unwrap(), ACQUIRED);
            now.fetch_add(1, Ordering::SeqCst);
        }
        assert!(store.lock().by_key.len() <= 2 * super::PURGE_RECORDS);
    }
}
