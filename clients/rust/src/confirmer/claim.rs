//! The record that one call tries to acquire.

use std::sync::Arc;
use std::time::Duration;

use super::age::Age;
use crate::encryption::Key;
use crate::label::Label;
use crate::owner::{OwnerKind, OwnerMarks};

/// The arguments of BEGIN without the owner, and the key for the result. [`Confirmer::claim`](super::Confirmer::claim) creates it.
#[derive(Clone)]
pub struct Claim {
    pub(crate) key: Arc<[u8]>,
    /// The fingerprint that the server gets.
    pub(crate) fingerprint: Vec<u8>,
    /// During the migration to encryption: the fingerprint to try after `conflict`.
    pub(super) other_fingerprint: Option<Vec<u8>>,
    pub(super) retention: Duration,
    /// At most the retention.
    pub(crate) hold: Option<Duration>,
    pub(super) keep: bool,
    /// Only with `keep`.
    pub(super) is_sliding: bool,
    /// Only with `keep`.
    pub(super) age: Option<Age>,
    /// The operation's age from which the claim takes no attempt over. Only with `keep`.
    pub(super) repeat_for: Option<Duration>,
    pub(crate) fence: bool,
    /// The name and the note of the record.
    pub label: Label,
    /// What begins the attempt, for the mark in its owner.
    pub owner_kind: OwnerKind,
    pub(super) encryption_key: Option<Key>,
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

    /// Adds SLIDING, so that the record expires once its retries have ended. BEGIN then fails without [`keep`](Self::keep).
    pub fn slide(&mut self) {
        self.is_sliding = true;
    }

    /// Marks the attempt as safe to run again. The claim also takes an abandoned attempt with that mark over, while the operation
    /// is younger than `limit`. BEGIN then fails without [`keep`](Self::keep).
    pub fn repeat_for(&mut self, limit: Duration) {
        self.repeat_for = Some(limit);
    }

    pub(super) fn is_repeatable(&self) -> bool {
        self.repeat_for.is_some()
    }

    /// The part of the hold that a grant must have left. Only the hold separates the work from a resolver or a takeover, so the
    /// work may count on half of it.
    pub(super) fn hold_needed(&self) -> Duration {
        self.hold.unwrap_or_default() / 2
    }

    /// The argument of REPEAT, if the claim may take the abandoned attempt of `owner` over.
    ///
    /// That attempt must have had the option too, because older code may have charged without the provider's key.
    pub(super) fn repeat_after(&self, owner: &[u8]) -> Option<Duration> {
        self.repeat_for.filter(|_| OwnerMarks::of(owner).is_repeatable)
    }
}
