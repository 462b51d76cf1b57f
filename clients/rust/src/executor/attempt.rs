//! The commands of one attempt, and a guard that sends ABORT when the work fails, panics or is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;

use crate::error::{Error, ErrorKind};
use crate::outcome::Begin;
use crate::owner::OwnerToken;
use crate::store::Store;

pub(super) fn count_outcome(outcome: &'static str) {
    metrics::counter!("idem_outcomes_total", "outcome" => outcome).increment(1);
}

/// Each warning is logged once per executor. Otherwise a queue of failing messages would flood the log.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    is_abort_unsupported: AtomicBool,
    has_abort_failed: AtomicBool,
    has_no_runtime: AtomicBool,
}

/// Owns its arguments, because ABORT may run after the caller's future was dropped.
#[derive(Clone)]
pub(super) struct Attempt<S> {
    pub(super) store: S,
    pub(super) key: Vec<u8>,
    pub(super) fingerprint: Vec<u8>,
    pub(super) owner: OwnerToken,
    pub(super) warnings: Arc<Warnings>,
}

impl<S: Store> Attempt<S> {
    pub(super) async fn begin(&self, retention: Duration) -> Result<Begin, Error> {
        let owner = self.owner.as_bytes();
        self.store
            .begin(&self.key, &self.fingerprint, owner, retention)
            .await
    }

    pub(super) async fn complete(&self, result: &[u8]) -> Result<bool, Error> {
        let owner = self.owner.as_bytes();
        self.store
            .complete(&self.key, &self.fingerprint, owner, result)
            .await
    }

    pub(super) fn abort_when_dropped(self) -> AbortGuard<S> {
        AbortGuard {
            attempt: Some(self),
            // A future may be dropped outside of its runtime.
            runtime: Handle::try_current().ok(),
        }
    }

    /// Sends ABORT. A failure is only logged, so that it does not hide the error of the work.
    async fn abort(self) {
        let owner = self.owner.as_bytes();
        match self.store.abort(&self.key, &self.fingerprint, owner).await {
            Ok(true) => count_outcome("aborted"),
            Ok(false) => tracing::debug!("ABORT had no effect: the record expired or has another owner"),
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                if !self.warnings.is_abort_unsupported.swap(true, Ordering::Relaxed) {
                    tracing::warn!(
                        "the server does not support ABORT; keys of failed work stay pending until they expire"
                    );
                }
            }
            Err(error) => {
                if self.warnings.has_abort_failed.swap(true, Ordering::Relaxed) {
                    tracing::debug!(%error, "ABORT failed");
                } else {
                    tracing::warn!(
                        %error,
                        "ABORT failed; the key may stay pending until it expires. Further failures are logged at debug level"
                    );
                }
            }
        }
    }
}

/// Sends ABORT when dropped, unless it was disarmed.
pub(super) struct AbortGuard<S: Store> {
    attempt: Option<Attempt<S>>,
    runtime: Option<Handle>,
}

impl<S: Store> AbortGuard<S> {
    /// Cancels the ABORT after the work has succeeded.
    pub(super) fn disarm(mut self) -> Attempt<S> {
        self.attempt
            .take()
            .expect("only methods that consume the guard take the attempt")
    }

    /// Sends ABORT and waits for the reply. Uses a task, so that dropping the caller does not cancel the command.
    pub(super) async fn abort(mut self) {
        let Some(attempt) = self.attempt.take() else {
            return;
        };
        match &self.runtime {
            // The task fails only when the runtime shuts down.
            Some(runtime) => drop(runtime.spawn(attempt.abort()).await),
            None => attempt.abort().await,
        }
    }
}

impl<S: Store> Drop for AbortGuard<S> {
    fn drop(&mut self) {
        let Some(attempt) = self.attempt.take() else {
            return;
        };
        match &self.runtime {
            Some(runtime) => drop(runtime.spawn(attempt.abort())),
            None => {
                if !attempt.warnings.has_no_runtime.swap(true, Ordering::Relaxed) {
                    tracing::warn!(
                        "cannot send ABORT without a tokio runtime; the key stays pending until it expires"
                    );
                }
            }
        }
    }
}
