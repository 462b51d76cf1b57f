//! Keys that all writers compete for, to check that only one writer acquires each.

use std::sync::atomic::{AtomicU64, Ordering};

use idem_protocol::idem::IdemRecord;
use idem_protocol::resp::value::Value;

use super::error::{WorkError, is_disk_error};
use super::model::{State, truncated};
use crate::invariants::at_most_one_acquired::{History, Observation};
use crate::process::Client;
use crate::rng::Rng;

/// The writers compete for this many new keys at a time, and sometimes retry an older key.
const CONTENDED_KEYS: u64 = 2;
const FINGERPRINT: &[u8] = b"shared";
const TTL_MS: &[u8] = b"604800000";
/// Short enough that holds end between two kills.
const HOLD_MS_MAX: u64 = 3;

/// The shared keys of one run. They are never aborted and outlive it.
#[derive(Debug, Default)]
pub struct SharedKeys {
    history: History,
    /// The number of the first contended key. No key beyond the contended ones has been begun.
    newest: AtomicU64,
    attempts: AtomicU64,
    abandoned: AtomicU64,
}

impl SharedKeys {
    /// The number of `abandoned` replies so far.
    pub fn abandoned(&self) -> u64 {
        self.abandoned.load(Ordering::SeqCst)
    }

    /// Sends BEGIN with HOLD and often KEEP, and usually COMPLETE after `acquired` or `abandoned`. Some keys stay pending on purpose.
    pub(super) fn work(&self, client: &mut Client, rng: &mut Rng, writer: usize) -> Result<(), WorkError> {
        let newest = self.newest.load(Ordering::SeqCst);
        let number = if rng.below(4) == 0 {
            rng.below(newest + 1)
        } else {
            newest + rng.below(CONTENDED_KEYS)
        };
        self.attempt(client, rng, writer, number)
    }

    fn attempt(
        &self,
        client: &mut Client,
        rng: &mut Rng,
        writer: usize,
        number: u64,
    ) -> Result<(), WorkError> {
        let key = name(number);
        let owner = format!("s{writer}-{}", self.attempts.fetch_add(1, Ordering::SeqCst));
        let before = self.history.before(&key);
        let hold_ms = rng.between(1, HOLD_MS_MAX).to_string();
        let mut begin = vec![
            b"IDEM",
            key.as_bytes(),
            b"BEGIN",
            FINGERPRINT,
            owner.as_bytes(),
            TTL_MS,
            b"HOLD",
            hold_ms.as_bytes(),
        ];
        if rng.below(3) > 0 {
            begin.extend(["KEEP", "RETRYABLE", "FENCE"].map(str::as_bytes));
        }
        let reply = client.call(&begin)?;
        if is_disk_error(&reply) {
            return Err(WorkError::Refused);
        }
        let observed = parse_begin_reply(&reply, &owner)
            .ok_or_else(|| WorkError::Violation(format!("BEGIN {key}: {}", truncated(&reply))))?;
        self.history
            .record(&key, &before, observed.clone())
            .map_err(WorkError::Violation)?;
        if !matches!(observed, Observation::Acquired(_)) {
            self.newest.fetch_max(number + 1, Ordering::SeqCst);
        }
        if matches!(observed, Observation::Abandoned(..)) {
            self.abandoned.fetch_add(1, Ordering::SeqCst);
        }
        match observed {
            Observation::Acquired(owner) | Observation::Abandoned(owner, _) if rng.below(3) > 0 => {
                self.complete(client, &key, &owner)
            }
            // This retry arrives close to the end of the hold.
            Observation::Acquired(_) => self.attempt(client, rng, writer, number),
            _ => Ok(()),
        }
    }

    /// The result depends only on the owner, so every writer that completes in its name must get `1`.
    fn complete(&self, client: &mut Client, key: &str, owner: &str) -> Result<(), WorkError> {
        let result = format!("result of {owner}").into_bytes();
        let before = self.history.before(key);
        let reply = client.call(&[
            b"IDEM",
            key.as_bytes(),
            b"COMPLETE",
            FINGERPRINT,
            owner.as_bytes(),
            &result,
        ])?;
        if is_disk_error(&reply) {
            return Err(WorkError::Refused);
        }
        if reply != Value::Int(1) {
            return Err(WorkError::Violation(format!(
                "COMPLETE {key} by its owner: {}",
                truncated(&reply)
            )));
        }
        self.history
            .record(key, &before, Observation::Completed(result))
            .map_err(WorkError::Violation)
    }

    /// Checks after a crash that no observed transition was lost.
    pub fn check(&self, client: &mut Client) -> Result<(), String> {
        for number in 0..=self.newest.load(Ordering::SeqCst) + CONTENDED_KEYS {
            let key = name(number);
            let mut ask = |args: &[&[u8]]| client.call(args).map_err(|error| format!("{key}: {error}"));
            let (get, pttl) = (ask(&[b"GET", key.as_bytes()])?, ask(&[b"PTTL", key.as_bytes()])?);
            let before = self.history.before(&key);
            match State::observe(&get, &pttl).map_err(|error| format!("{key}: {error}"))? {
                State::Absent if before.begun => return Err(format!("{key} was begun, and is gone")),
                State::Absent => {}
                State::Text { value, .. } => {
                    return Err(format!(
                        "{key} holds a value that no client wrote: {}",
                        truncated(&value)
                    ));
                }
                State::Idem {
                    completed,
                    owner,
                    result,
                    ..
                } => {
                    let owner = String::from_utf8_lossy(&owner).into_owned();
                    if let Some(first) = before.owner.as_ref().filter(|first| **first != owner) {
                        return Err(format!("{key} was acquired by {first}, and belongs to {owner}"));
                    }
                    let observed = if completed {
                        Observation::Completed(result)
                    } else if before.abandoned.is_some() {
                        let until_ms =
                            hold_until_ms(&get).ok_or_else(|| format!("{key} has lost its hold"))?;
                        Observation::Abandoned(owner, until_ms)
                    } else {
                        Observation::Pending
                    };
                    self.history.record(&key, &before, observed)?;
                }
            }
        }
        Ok(())
    }
}

fn name(number: u64) -> String {
    format!("shared:{number}")
}

fn hold_until_ms(stored: &Value) -> Option<u64> {
    IdemRecord::decode_stored(stored.as_bytes()?)
        .ok()?
        .state
        .hold_until_ms()
}

fn parse_begin_reply(reply: &Value, owner: &str) -> Option<Observation> {
    let items = reply.as_items()?;
    let text = |index: usize| str::from_utf8(items[index].as_bytes()?).ok();
    match (items.first()?.as_bytes()?, items.len()) {
        (b"acquired", 1 | 3) => Some(Observation::Acquired(owner.to_owned())),
        (b"pending", 1) => Some(Observation::Held),
        (b"abandoned", 3) => Some(Observation::Abandoned(
            text(1)?.to_owned(),
            text(2)?.parse().ok()?,
        )),
        (b"completed", 2) => Some(Observation::Completed(items[1].as_bytes()?.to_vec())),
        _ => None,
    }
}
