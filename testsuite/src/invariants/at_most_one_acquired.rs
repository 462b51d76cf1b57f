//! At most one client receives `acquired` per key and lifetime.
//!
//! The per-writer oracle cannot check this, because it covers only keys with a single writer. All writers send BEGIN
//! for the keys tracked here. These keys are never aborted and outlive the test, so they only move *absent → pending →
//! abandoned → completed*. No reply may show an earlier stage than a previous reply did, even across crashes.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

/// The stage of a key that one reply revealed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    /// `acquired`, to this owner.
    Acquired(String),
    /// `pending`
    Pending,
    /// `pending` to a BEGIN with HOLD: the hold has not ended.
    Held,
    /// `abandoned`, with the owner and the end of the hold in Unix ms.
    Abandoned(String, u64),
    /// `completed` with this result, or COMPLETE answered 1.
    Completed(Vec<u8>),
}

/// The observed stage of each shared key.
#[derive(Debug, Default)]
pub struct History(Mutex<HashMap<String, Stage>>);

/// Everything that replies have revealed about a key.
///
/// A client copies this before its request and compares the reply with the copy. Concurrent replies to other clients
/// constrain only later requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stage {
    /// The owner that received `acquired`.
    pub owner: Option<String>,
    /// Whether any reply showed that the key exists.
    pub begun: bool,
    /// The owner and the end of the hold, if a reply was `abandoned`.
    pub abandoned: Option<(String, u64)>,
    /// The result, if a reply showed one.
    pub result: Option<Vec<u8>>,
}

impl History {
    /// The stage that a request sent now must not contradict.
    pub fn before(&self, key: &str) -> Stage {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(key)
            .cloned()
            .unwrap_or_default()
    }

    /// Records the reply to a request that was sent at stage `before`. Returns the violation, if any.
    pub fn record(&self, key: &str, before: &Stage, observed: Observation) -> Result<(), String> {
        let mut stages = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let stage = stages.entry(key.to_owned()).or_default();
        match observed {
            Observation::Acquired(owner) => {
                if let Some(first) = &stage.owner {
                    return Err(format!("{key} was acquired by {first}, and again by {owner}"));
                }
                if before.begun {
                    return Err(format!("{key} was already begun, and then acquired by {owner}"));
                }
                stage.owner = Some(owner);
            }
            Observation::Pending | Observation::Held | Observation::Abandoned(..)
                if before.result.is_some() =>
            {
                return Err(format!("{key} was completed, and then pending"));
            }
            Observation::Held if before.abandoned.is_some() => {
                return Err(format!("{key} was abandoned, and then held"));
            }
            Observation::Pending | Observation::Held => {}
            Observation::Abandoned(owner, since_ms) => {
                let hold = (owner, since_ms);
                let first = stage.abandoned.get_or_insert_with(|| hold.clone());
                if *first != hold {
                    return Err(format!("{key} has two holds: {first:?} and {hold:?}"));
                }
            }
            Observation::Completed(result) => {
                if let Some(first) = stage.result.as_ref().filter(|first| **first != result) {
                    return Err(format!("{key} has two results: {first:?} and {result:?}"));
                }
                stage.result = Some(result);
            }
        }
        if let (Some(owner), Some((other, _))) = (&stage.owner, &stage.abandoned)
            && owner != other
        {
            return Err(format!("{key} was acquired by {owner}, and abandoned by {other}"));
        }
        stage.begun = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{History, Observation, Stage};

    fn check(observed: &[(bool, Observation)], violation: Option<&str>) {
        let history = History::default();
        let outcome = observed.iter().try_for_each(|(sequential, observed)| {
            // Earlier replies do not constrain a concurrent request.
            let before = if *sequential {
                history.before("k")
            } else {
                Stage::default()
            };
            history.record("k", &before, observed.clone())
        });
        match (outcome, violation) {
            (Ok(()), None) => {}
            (Err(found), Some(expected)) => assert!(found.contains(expected), "{found}"),
            (found, expected) => panic!("{found:?} instead of {expected:?} for {observed:?}"),
        }
    }

    #[test]
    fn an_abandoned_reply_is_final_until_the_completion() {
        let abandoned = |since_ms| (true, Observation::Abandoned("a".into(), since_ms));
        let completed = (true, Observation::Completed(Vec::new()));
        check(
            &[abandoned(5), (false, Observation::Held), completed.clone()],
            None,
        );
        check(&[abandoned(5), (true, Observation::Held)], Some("then held"));
        check(&[abandoned(5), abandoned(6)], Some("two holds"));
        check(&[completed, abandoned(5)], Some("was completed"));
        check(
            &[(true, Observation::Acquired("b".into())), abandoned(5)],
            Some("abandoned by a"),
        );
    }

    #[test]
    fn violations_are_detected_and_concurrent_requests_pass() {
        let acquired = |owner: &str| Observation::Acquired(owner.into());
        let completed = |result: &[u8]| Observation::Completed(result.into());
        check(
            &[
                (true, acquired("a")),
                (true, Observation::Pending),
                (true, completed(b"r")),
            ],
            None,
        );
        check(&[(true, Observation::Pending), (false, acquired("a"))], None);
        check(&[(true, completed(b"r")), (false, Observation::Pending)], None);
        check(
            &[(true, acquired("a")), (false, acquired("b"))],
            Some("acquired by a"),
        );
        check(
            &[(true, Observation::Pending), (true, acquired("b"))],
            Some("already begun"),
        );
        check(
            &[(true, completed(b"r")), (true, Observation::Pending)],
            Some("then pending"),
        );
        check(
            &[(true, completed(b"r")), (false, completed(b"s"))],
            Some("two results"),
        );
    }
}
