//! Checks that each time in an IDEM record counts from the right command, and never changes after a reply has revealed it.
//!
//! | record | deadline | end of the hold |
//! |---|---|---|
//! | without KEEP | BEGIN + TTL | |
//! | kept | eternal | BEGIN + hold |
//! | completed after KEEP | COMPLETE + TTL | |
//!
//! A client does not learn the time of its command. But each reply to INSPECT shows the server's clock, so the last one
//! before the command and the first one that shows its record enclose that time. They need no tolerance.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

/// The tolerance for clock differences and delayed replies.
pub(super) const SLACK_MS: u64 = 20_000;

/// A time in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Field {
    Deadline,
    HoldEnd,
}

/// The times of all records of a run.
#[derive(Debug, Default)]
pub struct Deadlines(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// The latest time that a reply has shown on the server's clock.
    server_ms: u64,
    /// Every attempt has a unique owner.
    by_owner: HashMap<(Vec<u8>, Field), Time>,
}

#[derive(Debug)]
struct Time {
    /// The distance from the command that sets it.
    duration_ms: u64,
    /// The command ran at this time or later.
    sent_ms: u64,
    /// The value in the first reply that contained one.
    observed_ms: Option<u64>,
}

impl Deadlines {
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call this before sending the command that sets `field` to its own time plus `duration_ms`.
    pub(super) fn announce(&self, owner: &[u8], field: Field, duration_ms: u64) {
        let mut known = self.lock();
        let time = Time {
            duration_ms,
            sent_ms: known.server_ms.max(now_ms() - SLACK_MS),
            observed_ms: None,
        };
        known.by_owner.insert((owner.to_vec(), field), time);
    }

    /// Records the value that a reply showed at the server's time `server_ms`. Returns the violation, if any.
    pub(super) fn observe(
        &self,
        owner: &[u8],
        field: Field,
        found_ms: u64,
        server_ms: u64,
    ) -> Result<(), String> {
        let name = format!("the {field:?} of {}", String::from_utf8_lossy(owner));
        if server_ms > now_ms() + SLACK_MS {
            return Err(format!("the server's time {server_ms} is in the future"));
        }
        let mut known = self.lock();
        known.server_ms = known.server_ms.max(server_ms);
        let time = known.by_owner.get_mut(&(owner.to_vec(), field));
        let time = time.ok_or_else(|| format!("no command has set {name}"))?;
        let expected = time.sent_ms + time.duration_ms..=server_ms + time.duration_ms;
        match time.observed_ms {
            Some(first) if first != found_ms => Err(format!("{name} changed from {first} to {found_ms}")),
            Some(_) => Ok(()),
            None if !expected.contains(&found_ms) => {
                Err(format!("{name} is {found_ms}, expected {expected:?}"))
            }
            None => {
                time.observed_ms = Some(found_ms);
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
    use super::{Deadlines, Field, now_ms};

    #[test]
    fn a_deadline_counts_from_its_command_and_must_not_change() {
        let (deadlines, start) = (Deadlines::default(), now_ms());
        deadlines.announce(b"o", Field::HoldEnd, 100);
        deadlines
            .observe(b"o", Field::HoldEnd, start + 100, start + 5)
            .unwrap();
        deadlines.announce(b"o", Field::Deadline, 1000);
        let observe =
            |owner: &[u8], after_ms| deadlines.observe(owner, Field::Deadline, start + after_ms, start + 7);
        assert!(observe(b"o", 1004).is_err(), "it counts from before its command");
        assert!(observe(b"o", 1008).is_err(), "it counts from after the reply");
        observe(b"o", 1006).unwrap();
        observe(b"o", 1006).unwrap();
        assert!(observe(b"o", 1007).is_err());
        assert!(observe(b"p", 1006).is_err());
    }
}
