//! The sweep: resolves the abandoned operations that no caller retries.
//!
//! ```text
//! IDEMSCAN ─┬─ this executor still repeats its COMPLETE or ABORT ─▶ no report
//!           ├─ an HTTP request, or another key ring ──────────────▶ Failed
//!           ├─ forgotten, or repeatable within `repeat_for` ──────▶ RunAgain
//!           └─ INSPECT ─┬─ the record has changed ────────────────▶ no report
//!                       └─ resolver ─┬─ a value ─▶ COMPLETE ──────▶ Completed, or no report after `0`
//!                                    └─ another answer, an error ─▶ RunAgain, Unknown or Failed
//! ```
//!
//! A sweep never sends BEGIN or ABORT. After an ABORT, a crash would lose the operation, because no later sweep could find it.

use std::fmt;
use std::time::Duration;
use std::vec::IntoIter;

use futures_util::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::IdempotentExecutor;
use super::abandoned::AbandonedOperation;
use super::call::Resolver;
use super::error::{CallError, Failure};
use crate::codec::{Codec, Json};
use crate::confirmer::{Resolution, count_outcome};
use crate::encryption::ring_mark;
use crate::error::Error;
use crate::label::{Label, Note};
use crate::outcome::{Abandoned, Inspection};
use crate::owner::{OwnerKind, OwnerMarks};
use crate::scan::ScanCursor;
use crate::store::Store;

/// A sweep in progress. [`IdempotentExecutor::sweep`] creates it.
#[must_use = "a sweep does nothing before `next`"]
pub struct Sweep<'a, T, E, S, C = Json> {
    executor: &'a IdempotentExecutor<S, C>,
    name: String,
    resolver: Resolver<'a, T, E>,
    page: IntoIter<(Vec<u8>, Inspection)>,
    /// `None` after the last page.
    cursor: Option<ScanCursor>,
}

/// The report of a [`Sweep`] about one operation.
#[non_exhaustive]
pub struct SweepReport<T, E> {
    /// The key of the operation, without the executor's prefix.
    pub key: Vec<u8>,
    /// The [`note`](crate::Call::note) of the abandoned attempt, or empty.
    pub note: String,
    /// What the sweep has found.
    pub outcome: SweepOutcome<T, E>,
}

/// What a [`Sweep`] has found out about an operation. Only `Completed` has changed the record.
#[derive(Debug)]
#[non_exhaustive]
pub enum SweepOutcome<T, E> {
    /// The resolver's value is now the operation's result.
    Completed(T),
    /// The application should enqueue the job again. Its call needs a resolver, unless the work is repeatable.
    RunAgain,
    /// The resolver could not decide.
    Unknown,
    /// The resolver has failed, or this executor cannot store a result for the operation.
    Failed(CallError<T, E>),
}

impl<S: Store, C: Codec> IdempotentExecutor<S, C> {
    /// Prepares a sweep of the abandoned operations that have this executor's prefix and this [`name`](crate::Call::name). An empty
    /// name selects the operations without a name.
    ///
    /// A sweep stores the results that `resolver` finds, and changes nothing else. It is therefore safe beside workers and other
    /// sweeps. It reports a forgotten operation as [`SweepOutcome::RunAgain`] without asking, and also a repeatable one within
    /// [`repeat_for`](crate::ExecutorBuilder::repeat_for).
    ///
    /// ```
    /// # use idem_client::{Error, IdempotentExecutor, MemoryStore, Resolution, SweepOutcome};
    /// # async fn find(_: &str) -> Result<Option<String>, Error> { Ok(None) }
    /// # fn enqueue(_: &[u8]) {}
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Error> {
    /// # let once = IdempotentExecutor::builder(MemoryStore::new(), "mail:").build()?;
    /// let mut sweep = once.sweep("welcome", async |abandoned| {
    ///     let found = find(&abandoned.note).await?;
    ///     Ok::<_, Error>(found.map_or(Resolution::RunAgain, Resolution::Completed))
    /// });
    /// while let Some(report) = sweep.next().await? {
    ///     if let SweepOutcome::RunAgain = report.outcome {
    ///         enqueue(&report.key);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn sweep<'a, T, E, F>(
        &'a self,
        name: impl Into<String>,
        mut resolver: impl FnMut(AbandonedOperation) -> F + Send + 'a,
    ) -> Sweep<'a, T, E, S, C>
    where
        F: Future<Output = Result<Resolution<T>, E>> + Send + 'a,
    {
        Sweep {
            executor: self,
            name: name.into(),
            resolver: Box::new(move |abandoned| resolver(abandoned).boxed()),
            page: IntoIter::default(),
            cursor: Some(ScanCursor::default()),
        }
    }
}

impl<T, E, S, C> Sweep<'_, T, E, S, C>
where
    T: Serialize + DeserializeOwned,
    E: fmt::Debug + 'static,
    S: Store,
    C: Codec,
{
    /// Handles the next operation, and returns its report. Returns `None` at the end.
    ///
    /// After a restart or a failover, the scan begins again, so an operation that stays abandoned can have a second report.
    /// Dropping the future leaves at most one operation to the next sweep.
    ///
    /// # Errors
    /// The name has more than 256 bytes, the store fails for longer than [`retry_for`](crate::ExecutorBuilder::retry_for), or it
    /// does not confirm a COMPLETE. The sweep has then ended.
    pub async fn next(&mut self) -> Result<Option<SweepReport<T, E>>, Error> {
        let next = self.advance().await;
        next.inspect_err(|_| (self.page, self.cursor) = (IntoIter::default(), None))
    }

    async fn advance(&mut self) -> Result<Option<SweepReport<T, E>>, Error> {
        let prefix_bytes = self.executor.options.key_prefix.len();
        while let Some((full_key, record)) = self.next_record().await? {
            let outcome = match self.resolve(&full_key, &record).await {
                Ok(None) => continue,
                Ok(Some(outcome)) => outcome,
                Err(Failure::Store(error)) => return Err(error),
                Err(failure) => {
                    let key = String::from_utf8_lossy(&full_key);
                    tracing::warn!(?key, ?failure, "the sweep could not resolve an operation");
                    SweepOutcome::Failed(CallError::new(full_key[..].into(), prefix_bytes, failure))
                }
            };
            return Ok(Some(SweepReport {
                key: full_key[prefix_bytes..].to_vec(),
                note: Note::parse(&record.note).text,
                outcome,
            }));
        }
        Ok(None)
    }

    async fn next_record(&mut self) -> Result<Option<(Vec<u8>, Inspection)>, Error> {
        let (confirmer, key_prefix) = (&self.executor.confirmer, &self.executor.options.key_prefix);
        loop {
            // The resolver must never get a key of another executor, even from a custom store.
            if let Some(found) = self.page.find(|(key, _)| key.starts_with(key_prefix)) {
                return Ok(Some(found));
            }
            let Some(cursor) = self.cursor else {
                return Ok(None);
            };
            let label = Label::new(&self.name, "")?;
            let page = confirmer.scan_abandoned(key_prefix, label.name(), cursor).await?;
            (self.page, self.cursor) = (page.records.into_iter(), page.next);
        }
    }

    /// Returns `None` if the operation needs no sweep any more.
    async fn resolve(
        &mut self,
        full_key: &[u8],
        record: &Inspection,
    ) -> Result<Option<SweepOutcome<T, E>>, Failure<T, E>> {
        let executor = self.executor;
        // A resolver must not replace a result that this process is about to store.
        if executor.confirmer.is_confirming(full_key) {
            return Ok(None);
        }
        let abandoned = record
            .hold_until_ms
            .and_then(|until_ms| Abandoned::new(record.owner.clone(), until_ms))
            .ok_or_else(|| Failure::Store(Error::unexpected_reply()))?;
        let marks = OwnerMarks::of(&record.owner);
        self.check_result_format(marks).map_err(Failure::Invalid)?;
        // A forgotten operation may never have begun, and repeatable work may have further effects to finish.
        if abandoned.is_forgotten() || marks.is_repeatable && self.is_within_repeat_for(record) {
            return Ok(Some(SweepOutcome::RunAgain));
        }
        let claim = executor
            .confirmer
            .claim_of(full_key, record, executor.options.retention);
        let claim = claim.await.map_err(Failure::before_work)?;
        let Some(resolution) = executor.ask(&mut self.resolver, &claim, &abandoned).await? else {
            return Ok(None);
        };
        match resolution {
            Resolution::Completed(value) => {
                let Some((value, _)) = executor.store_answer(&claim, &abandoned, value).await? else {
                    return Ok(None);
                };
                count_outcome("resolved");
                Ok(Some(SweepOutcome::Completed(value)))
            }
            Resolution::RunAgain => Ok(Some(SweepOutcome::RunAgain)),
            Resolution::Unknown => Ok(Some(SweepOutcome::Unknown)),
        }
    }

    /// An adapter cannot replay a worker's value, and a plain result would leak from an encrypted record.
    fn check_result_format(&self, marks: OwnerMarks<'_>) -> Result<(), Error> {
        if marks.kind != OwnerKind::Plain {
            return Err(Error::invalid(
                "the operation is an HTTP request, which only its route's resolver or idemctl can resolve",
            ));
        }
        let encryption = self.executor.options.confirmer.encryption.as_ref();
        let is_migrated = marks.ring.is_none() && encryption.is_some_and(|own| own.allows_plaintext);
        if marks.ring != encryption.map(ring_mark).as_deref() && !is_migrated {
            return Err(Error::invalid(
                "the operation's key ring is not this executor's; sweep with the settings of its calls",
            ));
        }
        Ok(())
    }

    /// Uses the server's clock, as a BEGIN with REPEAT does.
    fn is_within_repeat_for(&self, record: &Inspection) -> bool {
        let now = Duration::from_millis(record.deadline_ms).saturating_sub(record.ttl);
        record.created_ms.is_some_and(|created_ms| {
            let age = now.saturating_sub(Duration::from_millis(created_ms));
            age < self.executor.options.repeatable.age_max()
        })
    }
}

impl<T, E, S, C> fmt::Debug for Sweep<'_, T, E, S, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sweep")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// Shows the key as text.
impl<T: fmt::Debug, E: fmt::Debug> fmt::Debug for SweepReport<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SweepReport")
            .field("key", &String::from_utf8_lossy(&self.key))
            .field("note", &self.note)
            .field("outcome", &self.outcome)
            .finish()
    }
}
