//! The record that one call tries to acquire.

use std::sync::Arc;
use std::time::Duration;

use super::age::Age;
use crate::encryption::{Encryption, Key};
use crate::fingerprint::{hex, sha256};
use crate::owner::{OwnerKind, OwnerMarks};
use crate::validate;

/// The arguments of BEGIN without the owner, and the key for the result. [`Settler::claim`](super::Settler::claim) creates it.
#[derive(Clone)]
pub struct Claim {
    pub(crate) key: Arc<[u8]>,
    /// The fingerprint that the server gets.
    pub(crate) fingerprint: Vec<u8>,
    /// During the migration to encryption: the fingerprint to try after `conflict`.
    pub(super) other_fingerprint: Option<Vec<u8>>,
    /// Whether `fingerprint` and `other_fingerprint` have changed places.
    pub(super) is_swapped: bool,
    pub(crate) retention: Duration,
    /// At most the retention.
    pub(crate) hold: Option<Duration>,
    pub(crate) keep: bool,
    /// Only with `keep`.
    pub(super) age: Option<Age>,
    /// Only with `keep`.
    pub(super) repeat: Option<Repeat>,
    /// How long the call asks again after `pending`.
    pub(super) wait: Duration,
    pub(crate) fence: bool,
    /// Only idem-http sets it from outside this crate.
    #[doc(hidden)]
    pub owner_kind: OwnerKind,
    pub(super) encryption_key: Option<Key>,
}

/// Which abandoned attempts a claim takes over, while their operation is younger than the duration.
#[derive(Clone, Copy)]
pub(super) enum Repeat {
    /// A whole operation follows only an attempt that had the option too. Older code may have charged without the provider's key.
    Marked(Duration),
    /// A step has a name of its own, and its owners have no mark.
    Any(Duration),
}

/// What the claim of a step does not inherit from its operation.
pub(crate) struct StepClaim<'a> {
    pub(crate) name: &'a str,
    /// The caller's own fingerprint of the step's input.
    pub(crate) input: Option<&'a [u8]>,
    pub(crate) retention: Duration,
    pub(crate) age: Age,
    pub(crate) repeat_for: Option<Duration>,
}

/// The key of the operation and the name, if `key` has the form of a step's key.
pub fn split_step_key(key: &[u8]) -> Option<(&[u8], &str)> {
    let at = key.iter().position(|byte| *byte == b'#')?;
    let name = str::from_utf8(&key[at + 1..]).ok()?;
    validate::name(name).is_ok().then_some((&key[..at], name))
}

impl Claim {
    /// The fingerprint that the server gets. During the migration to encryption, BEGIN can change it.
    pub fn fingerprint(&self) -> &[u8] {
        &self.fingerprint
    }

    /// Adds KEEP, so that the record does not expire while it is pending. With `age`, also adds AGE, so that the server does
    /// not grant an operation that it may have forgotten. BEGIN fails if the claim has no hold.
    pub fn keep(&mut self, age: Option<Age>) {
        (self.keep, self.age) = (true, age);
    }

    /// Marks the attempt as safe to run again. The claim also takes an abandoned attempt with that mark over, while the operation
    /// is younger than `limit`. BEGIN then fails without [`keep`](Self::keep).
    pub fn repeat_for(&mut self, limit: Duration) {
        self.repeat = Some(Repeat::Marked(limit));
    }

    pub(super) fn is_marked_repeatable(&self) -> bool {
        matches!(self.repeat, Some(Repeat::Marked(_)))
    }

    /// The part of the hold that a grant must have left. At a provider without keys, only the hold separates repeatable work from
    /// its takeover, so the work may count on half of it.
    pub(super) fn hold_needed(&self) -> Duration {
        self.hold
            .filter(|_| self.is_marked_repeatable())
            .unwrap_or_default()
            / 2
    }

    /// The argument of REPEAT, if the claim may take the abandoned attempt of `owner` over.
    pub(super) fn repeat_after(&self, owner: &[u8]) -> Option<Duration> {
        match self.repeat? {
            Repeat::Marked(limit) => OwnerMarks::of(owner).is_repeatable.then_some(limit),
            Repeat::Any(limit) => Some(limit),
        }
    }

    /// The claim of this operation's step.
    pub(super) fn step(&self, step: &StepClaim<'_>, encryption: Option<&Encryption>) -> Claim {
        let hidden_input = step
            .input
            .zip(encryption)
            .map(|(input, ring)| ring.fingerprint(input));
        // A migration has two candidates, in which both parts are hidden or both are plain. The next attempt may begin the
        // operation with its other fingerprint, and would miss a step that has mixed them.
        let (mut input, mut other_input) = (hidden_input.as_deref().or(step.input), step.input);
        if self.is_swapped {
            std::mem::swap(&mut input, &mut other_input);
        }
        let fingerprint = step_fingerprint(&self.fingerprint, input);
        let other_operation = self.other_fingerprint.as_ref().unwrap_or(&self.fingerprint);
        let other_fingerprint = encryption
            .filter(|encryption| encryption.allows_plaintext)
            .map(|_| step_fingerprint(other_operation, other_input));
        Claim {
            key: [&self.key, &b"#"[..], step.name.as_bytes()].concat().into(),
            other_fingerprint: other_fingerprint.filter(|other| *other != fingerprint),
            fingerprint,
            retention: step.retention,
            keep: true,
            age: Some(step.age),
            repeat: step.repeat_for.map(Repeat::Any),
            wait: self.hold.unwrap_or_default(),
            fence: false,
            owner_kind: OwnerKind::Plain,
            ..self.clone()
        }
    }
}

/// It depends on the operation's fingerprint. A collision with the key of another request is thus a conflict, and never a wrong result.
fn step_fingerprint(operation: &[u8], input: Option<&[u8]>) -> Vec<u8> {
    let hash = match input {
        Some(input) => sha256(&[b"step\0", operation, b"\0", input]),
        None => sha256(&[b"step\0", operation]),
    };
    hex(&hash).into_bytes()
}
