//! The abandoned operation that a resolver receives.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use crate::derive::derive;
use crate::error::Error;

/// The argument of the [`resolve_abandoned`](crate::Call::resolve_abandoned) callback, and of a [sweep](crate::IdempotentExecutor::sweep)'s resolver.
#[derive(Clone)]
#[non_exhaustive]
pub struct AbandonedOperation {
    /// The key of the call, without the executor's prefix.
    pub key: Vec<u8>,
    /// The fingerprint of the record. With encryption, it is a hash of the call's fingerprint.
    pub fingerprint: Vec<u8>,
    /// The owner token of the attempt that did not finish.
    pub owner: Vec<u8>,
    /// The end of that attempt's hold, by the server's clock.
    pub since: SystemTime,
    /// When the operation was created, by the server's clock: at its first BEGIN, or at the call's [`created_at`](crate::Call::created_at). A search at the provider
    /// starts there. It is `None` if the record was begun without [`keep_unresolved`](crate::ExecutorBuilder::keep_unresolved).
    pub created_at: Option<SystemTime>,
    /// The server has no record of an attempt, but cannot rule one out. The work may have completed long ago, or may never
    /// have begun; see [`created_at`](crate::Call::created_at).
    pub forgotten: bool,
    /// The [`name`](crate::Call::name) of the abandoned attempt, or empty.
    pub name: String,
    /// The [`note`](crate::Call::note) of the abandoned attempt, or empty. Any client of the server can have written it.
    pub note: String,
    /// The trace id of the abandoned attempt, as 32 hexadecimal digits, or empty.
    pub trace_id: String,
    pub(super) full_key: Arc<[u8]>,
}

impl AbandonedOperation {
    /// The key that the abandoned attempt got from [`Operation::derive`](crate::Operation::derive).
    ///
    /// # Errors
    /// `name` does not have 1 to 64 characters of `A-Za-z0-9_.:-`.
    pub fn derive(&self, name: &str) -> Result<String, Error> {
        derive(name, &self.full_key)
    }
}

/// Omits the key, the note and the tokens.
impl fmt::Debug for AbandonedOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AbandonedOperation")
            .field("name", &self.name)
            .field("since", &self.since)
            .field("created_at", &self.created_at)
            .field("forgotten", &self.forgotten)
            .finish_non_exhaustive()
    }
}
