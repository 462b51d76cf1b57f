//! Chooses the commands of all clients of a test.
//!
//! The clients follow no script. Each command is random, and names an attempt that is new, or that any client has seen in a
//! reply. A COMPLETE thus races with the ABORT of a resolver, a takeover, a renewal and a merge, in orders that no worker
//! would choose on purpose.
//!
//! A completed record hardly changes again, and the judge's work grows with the calls of one key. The clients therefore compete
//! for a few *hot* keys, and new keys steadily replace those. Some commands return to an older key, because a failover would
//! lose a recent one, and a slot move or a result file could lose any.

use std::collections::BTreeMap;

use super::command::{Action, Attempt, Begin, Command, FAR_FUTURE_MS, Label, Payload};
use super::history::{Call, Outcome};
use crate::rng::Rng;

const HOT_KEYS: u64 = 4;
const RECENT_KEYS: u64 = 50;
const CALLS_PER_KEY: u64 = 12;
/// Longer than any test.
const LONG_MS: u64 = 6 * 86_400_000;
/// The most bytes of a large payload. The others have up to 64.
const LARGE_BYTES_MAX: u64 = 24 << 10;

/// A kind of key. A test names the kinds that its servers and its faults allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// Only BEGIN, COMPLETE, ABORT and INSPECT, and no time ever ends. Porcupine's model can judge these keys too.
    Timeless,
    /// Every action and option of IDEM, with holds that end.
    Jobs,
    /// Jobs whose prefix may have a limit. The model allows its error for no other key.
    Limited,
    /// Jobs with which merges compete.
    Merged,
    /// Jobs whose records expire.
    Brief,
    /// Jobs with large payloads and many lifetimes. Clients also read, replace, prolong and delete them as strings.
    Edited,
}

impl Keys {
    /// Every kind.
    pub const ALL: [Keys; 6] = [
        Keys::Timeless,
        Keys::Jobs,
        Keys::Limited,
        Keys::Merged,
        Keys::Brief,
        Keys::Edited,
    ];

    /// The start of the keys' names.
    pub fn prefix(self) -> &'static str {
        match self {
            Keys::Timeless => "timeless:",
            Keys::Jobs => "job:",
            Keys::Limited => "limited:",
            Keys::Merged => "merged:",
            Keys::Brief => "brief:",
            Keys::Edited => "edited:",
        }
    }
}

/// The state that the clients of a test share.
#[derive(Debug)]
pub struct Workload {
    kinds: Vec<Keys>,
    /// The longest TTL and the longest hold. Only brief keys ignore it.
    retention_ms: u64,
    /// The calls that may have run.
    calls: u64,
    /// Makes each owner and each payload unique.
    serial: u64,
    /// The attempts that may own each key, oldest first.
    attempts: BTreeMap<String, Vec<Attempt>>,
}

impl Workload {
    /// A workload whose keys have these kinds in turn.
    pub fn new(kinds: &[Keys]) -> Workload {
        Workload::with_retention(kinds, LONG_MS)
    }

    /// Like [`Workload::new`], but jobs expire. Strings, merged records and pending records with KEEP still do not.
    pub fn with_retention(kinds: &[Keys], retention_ms: u64) -> Workload {
        Workload {
            kinds: kinds.to_vec(),
            retention_ms,
            calls: 0,
            serial: 0,
            attempts: BTreeMap::new(),
        }
    }

    /// The next command of any client.
    pub fn next(&mut self, rng: &mut Rng) -> Command {
        let (kind, key) = self.pick_key(rng);
        let retention_ms = self.retention_ms;
        self.serial += 1;
        let new = Attempt {
            fingerprint: if rng.chance(92) { "f" } else { "g" }.to_owned(),
            owner: format!("o{}", self.serial),
        };
        let attempts = self.attempts.entry(key.clone()).or_default();
        let Some(newest) = attempts.last() else {
            // A pipeline can then use the attempt before its reply arrives.
            attempts.push(new.clone());
            return Action::Begin(new, begin(kind, retention_ms, rng)).on(&key);
        };
        let known = match rng.chance(80) {
            true => newest.clone(),
            false => attempts[rng.index(attempts.len())].clone(),
        };
        let action = match (kind, rng.below(100)) {
            (_, 0..30) => Action::Begin(new, begin(kind, retention_ms, rng)),
            (_, 30..40) => Action::Begin(known, begin(kind, retention_ms, rng)),
            (_, 40..52) => {
                // With two results per owner, a repeated COMPLETE has either the same result or another one.
                let name = format!("{}-r{}", known.owner, rng.below(2));
                Action::Complete(known, payload(&name, kind))
            }
            (_, 52..64) | (Keys::Timeless, 64..85) => Action::Abort(known),
            (Keys::Timeless, _) => Action::Inspect,
            (Keys::Merged, 64..76) => merge(new, known, rng),
            (Keys::Edited, 64..88) => self.edit(rng),
            (_, 70..82) => Action::ExtendHold(known, hold_ms(retention_ms, rng)),
            (_, 82..86) => Action::ExtendTtl(known, ttl_ms(kind, retention_ms, rng)),
            _ => Action::Inspect,
        };
        action.on(&key)
    }

    /// Takes note of a call's outcome.
    pub fn learn(&mut self, call: &Call) {
        self.calls += u64::from(!matches!(call.outcome, Outcome::Refused(_)));
        let (Action::Begin(attempt, _) | Action::Merge { attempt, .. }) = &call.command.action else {
            return;
        };
        let owner = match (call.word(0), call.word(1)) {
            (Some("abandoned"), Some(owner)) => owner,
            (Some("acquired" | "stored"), _) => &attempt.owner,
            _ if matches!(call.outcome, Outcome::Unknown | Outcome::TimedOut) => &attempt.owner,
            _ => return,
        };
        let attempts = self.attempts.entry(call.command.key.clone()).or_default();
        attempts.retain(|known| known.owner != owner);
        attempts.push(Attempt {
            fingerprint: attempt.fingerprint.clone(),
            owner: owner.to_owned(),
        });
    }

    fn pick_key(&self, rng: &mut Rng) -> (Keys, String) {
        let first_hot = self.calls / CALLS_PER_KEY;
        let oldest = match rng.below(10) {
            0 => 0,
            1 => first_hot.saturating_sub(RECENT_KEYS),
            _ => first_hot,
        };
        let number = rng.between(oldest, first_hot + HOT_KEYS - 1);
        let kind = self.kinds[usize::try_from(number).expect("the number is small") % self.kinds.len()];
        (kind, format!("{}{number}", kind.prefix()))
    }

    fn edit(&self, rng: &mut Rng) -> Action {
        match rng.below(10) {
            0..2 => {
                let value = payload(&format!("v{}", self.serial), Keys::Edited);
                Action::Set(value, rng.chance(50).then_some(FAR_FUTURE_MS + self.serial))
            }
            2..5 => Action::Delete,
            5..8 => Action::Get,
            8 => Action::ExpireTime,
            _ => Action::Prolong(ttl_ms(Keys::Edited, self.retention_ms, rng)),
        }
    }
}

fn ttl_ms(kind: Keys, retention_ms: u64, rng: &mut Rng) -> u64 {
    match kind {
        Keys::Brief => rng.pick(&[20, 200, 2000]),
        Keys::Edited => rng.between(retention_ms / 100, retention_ms),
        _ => retention_ms,
    }
}

/// Holds end within a key's hot time, before its next read, after a fault, or with the retention.
fn hold_ms(retention_ms: u64, rng: &mut Rng) -> u64 {
    rng.pick(&[1, 3, 50, 3000, retention_ms])
}

fn begin(kind: Keys, retention_ms: u64, rng: &mut Rng) -> Begin {
    let ttl_ms = ttl_ms(kind, retention_ms, rng);
    if kind == Keys::Timeless {
        return Begin {
            hold_ms: Some(ttl_ms),
            has_keep: rng.chance(40),
            is_retryable: rng.chance(70),
            ..Begin::plain(ttl_ms)
        };
    }
    let hold_ms = hold_ms(retention_ms, rng).min(ttl_ms);
    match rng.below(10) {
        0..2 => Begin::plain(ttl_ms),
        2..4 => Begin {
            hold_ms: rng.chance(80).then_some(hold_ms),
            is_retryable: rng.chance(50),
            has_fence: rng.chance(50),
            label: label(rng),
            ..Begin::plain(ttl_ms)
        },
        _ => Begin {
            // These ages are never in doubt, in doubt soon after a horizon, before every horizon, and beyond the retention.
            age_ms: rng.pick(&[None, None, Some(0), Some(5), Some(ttl_ms / 2), Some(ttl_ms)]),
            repeat_ms: rng.pick(&[None, None, Some(100), Some(retention_ms)]),
            is_sliding: rng.chance(30),
            label: label(rng),
            ..Begin::of_library(ttl_ms, hold_ms)
        },
    }
}

fn label(rng: &mut Rng) -> Label {
    Label {
        name: rng.pick(&["", "charge", "mail"]),
        note: rng.pick(&["", "order=17"]),
    }
}

/// A repeated payload must be the same, so its name determines its length.
fn payload(name: &str, kind: Keys) -> Payload {
    let mut of_name = Rng::new(crc32fast::hash(name.as_bytes()).into());
    let bytes_max = if kind == Keys::Edited && of_name.chance(50) {
        LARGE_BYTES_MAX
    } else {
        64
    };
    Payload::new(
        name,
        usize::try_from(of_name.below(bytes_max)).expect("a few KiB"),
    )
}

fn merge(new: Attempt, known: Attempt, rng: &mut Rng) -> Action {
    let attempt = if rng.chance(50) { new } else { known.clone() };
    Action::Merge {
        result: rng.chance(50).then(|| Payload::new(&attempt.owner, 0)),
        supersede: rng.chance(30).then_some(known.owner),
        attempt,
    }
}
