//! The record that one call tries to acquire.

use std::sync::Arc;
use std::time::Duration;

use crate::encryption::Key;
use crate::fingerprint::{hex, sha256};
use crate::validate;

/// The arguments of BEGIN without the owner, and the key for the result. [`Settler::claim`](super::Settler::claim) creates it.
#[derive(Clone)]
pub struct Claim {
    pub(crate) key: Arc<[u8]>,
    /// The fingerprint that the server gets.
    pub(crate) fingerprint: Vec<u8>,
    /// During the migration to encryption: the fingerprint to try after `conflict`.
    pub(super) other_fingerprint: Option<Vec<u8>>,
    pub(crate) retention: Duration,
    /// At most the retention.
    pub(crate) hold: Option<Duration>,
    /// How long the call asks again after `pending`.
    pub(super) wait: Duration,
    pub(crate) fence: bool,
    pub(crate) is_resumable: bool,
    pub(super) encryption_key: Option<Key>,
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

    /// The claim of this operation's step.
    pub(crate) fn step(&self, name: &str) -> Claim {
        // A collision with the key of another request is thus a conflict, and never a wrong result.
        let of_step = |fingerprint: &[u8]| hex(&sha256(&[b"step\0", fingerprint])).into_bytes();
        Claim {
            key: [&self.key, &b"#"[..], name.as_bytes()].concat().into(),
            fingerprint: of_step(&self.fingerprint),
            other_fingerprint: self.other_fingerprint.as_deref().map(of_step),
            wait: self.hold.unwrap_or_default(),
            fence: false,
            is_resumable: false,
            ..self.clone()
        }
    }
}
