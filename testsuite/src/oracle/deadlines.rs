//! Checks that the deadline of an IDEM record never changes after a reply has revealed it.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

/// The tolerance for clock differences and delayed replies.
pub(super) const SLACK_MS: u64 = 20_000;

/// The deadline of each BEGIN, indexed by owner. Every attempt has a unique owner.
#[derive(Debug, Default)]
pub struct Deadlines(Mutex<HashMap<Vec<u8>, Deadline>>);

#[derive(Debug)]
struct Deadline {
    /// `now + ttl` on the client's clock when it sent BEGIN.
    estimate_ms: u64,
    /// The deadline in the first reply that contained one.
    observed_ms: Option<u64>,
}

impl Deadlines {
    /// Call this before sending BEGIN.
    pub fn begin(&self, owner: &[u8], ttl_ms: u64) {
        let known = Deadline {
            estimate_ms: now_ms() + ttl_ms,
            observed_ms: None,
        };
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(owner.to_vec(), known);
    }

    /// Records the deadline that a reply showed for the record of `owner`. Returns the violation, if any.
    pub fn observe(&self, owner: &[u8], deadline_ms: i64) -> Result<(), String> {
        let name = String::from_utf8_lossy(owner);
        let found =
            u64::try_from(deadline_ms).map_err(|_| format!("{name} has the deadline {deadline_ms}"))?;
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = all
            .get_mut(owner)
            .ok_or_else(|| format!("no BEGIN was sent with the owner {name}"))?;
        match known.observed_ms {
            Some(first) if first != found => {
                Err(format!("the deadline of {name} changed from {first} to {found}"))
            }
            Some(_) => Ok(()),
            None if found.abs_diff(known.estimate_ms) > SLACK_MS => Err(format!(
                "the deadline of {name} is {found}, expected about {}",
                known.estimate_ms
            )),
            None => {
                known.observed_ms = Some(found);
                Ok(())
            }
        }
    }
}

/// The current Unix time in milliseconds.
pub(super) fn now_ms() -> u64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("the clock is after 1970");
    u64::try_from(since.as_millis()).expect("milliseconds since 1970 fit 64 bits")
}

#[cfg(test)]
mod tests {
    use super::{Deadlines, now_ms};

    #[test]
    fn the_first_observed_deadline_must_not_change() {
        let deadlines = Deadlines::default();
        deadlines.begin(b"o", 3_600_000);
        let first = i64::try_from(now_ms()).unwrap() + 3_600_000;
        assert!(
            deadlines.observe(b"o", first + 60_000).is_err(),
            "the deadline is a minute later than requested"
        );
        deadlines.observe(b"o", first).unwrap();
        deadlines.observe(b"o", first).unwrap();
        assert!(deadlines.observe(b"o", first + 1).is_err());
        assert!(deadlines.observe(b"o", -1).is_err());
        assert!(deadlines.observe(b"p", first).is_err());
    }
}
