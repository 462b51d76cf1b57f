//! Chooses the keys, and remembers the attempts that may own them.
//!
//! A completed record never changes again, and Porcupine's work grows quickly with the commands of one key. The clients
//! therefore compete for a few hot keys, and new keys steadily replace those.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};

use idem_harness::progress::Progress;
use idem_harness::rng::Rng;

use crate::command::Attempt;

const HOT_KEYS: u64 = 3;
const RECENT_KEYS: u64 = 50;
const ANSWERS_PER_KEY: u64 = 12;

#[derive(Default)]
pub(crate) struct Keys {
    /// Counts the replies to the random commands, without errors.
    pub(crate) answers: Progress,
    possible_owners: Mutex<BTreeMap<u64, Vec<Attempt>>>,
}

impl Keys {
    /// No client has used a key above these.
    pub(crate) fn hot(&self) -> Range<u64> {
        let first = self.answers.count() / ANSWERS_PER_KEY;
        first..first + HOT_KEYS
    }

    /// Mostly a hot key. A failover would lose a recent key, and a move could lose any key.
    pub(crate) fn pick(&self, rng: &mut Rng) -> u64 {
        let hot = self.hot();
        let oldest = match rng.below(10) {
            0 => 0,
            1 => hot.start.saturating_sub(RECENT_KEYS),
            _ => hot.start,
        };
        rng.between(oldest, hot.end - 1)
    }

    /// The attempts whose BEGIN got `acquired` or no reply, oldest first.
    pub(crate) fn possible_owners(&self, key: u64) -> Vec<Attempt> {
        self.lock().get(&key).cloned().unwrap_or_default()
    }

    pub(crate) fn add_possible_owner(&self, key: u64, attempt: &Attempt) {
        let mut by_key = self.lock();
        let owners = by_key.entry(key).or_default();
        owners.retain(|known| known != attempt);
        owners.push(attempt.clone());
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Vec<Attempt>>> {
        self.possible_owners.lock().expect("no client has panicked")
    }
}
