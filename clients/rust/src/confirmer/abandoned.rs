//! The commands that find and resolve the abandoned attempt of another owner.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;

use super::command::Record;
use super::{Attempt, Claim, Confirmer, Pauses};
use crate::error::Error;
use crate::outcome::{Abandoned, Inspection, State};
use crate::scan::{ScanCursor, ScanPage};
use crate::store::Store;

impl<S: Store> Confirmer<S> {
    /// Sends INSPECT. Returns `None` if the record has changed, for example because another caller has resolved it.
    ///
    /// # Errors
    /// INSPECT fails for longer than `retry_for`.
    pub async fn inspect_abandoned(
        &self,
        claim: &Claim,
        abandoned: &Abandoned,
    ) -> Result<Option<Inspection>, Error> {
        let record = self.read(|| self.store().inspect(&claim.key)).await?;
        let record =
            record.filter(|record| record.state == State::Pending && record.owner == abandoned.owner);
        // A scan can have read a former primary, which has missed the last renewals of a worker that still runs.
        let since = abandoned.since.duration_since(UNIX_EPOCH).unwrap_or_default();
        let is_renewed = |until_ms| Duration::from_millis(until_ms) > since;
        Ok(record.filter(|record| !record.hold_until_ms.is_some_and(is_renewed)))
    }

    /// Sends COMPLETE in the name of the abandoned record's owner. Returns false if the record has changed.
    ///
    /// # Errors
    /// See [`Attempt::complete`].
    pub async fn complete_abandoned(
        &self,
        claim: &Claim,
        abandoned: &Abandoned,
        result: Bytes,
    ) -> Result<bool, Error> {
        self.abandoned_attempt(claim, abandoned)?.complete(result).await
    }

    /// Sends ABORT in the name of the abandoned record's owner. Returns false if the record has changed.
    ///
    /// Of several concurrent callers, at most one then acquires the operation. The new BEGIN can find another abandoned
    /// record; see [`RESOLUTIONS_MAX`](super::RESOLUTIONS_MAX).
    ///
    /// # Errors
    /// See [`Attempt::abort`].
    pub async fn abort_abandoned(&self, claim: &Claim, abandoned: &Abandoned) -> Result<bool, Error> {
        self.abandoned_attempt(claim, abandoned)?.abort().await
    }

    /// One step of a sweep's scan.
    pub(crate) async fn scan_abandoned(
        &self,
        key_prefix: &[u8],
        name: &[u8],
        cursor: ScanCursor,
    ) -> Result<ScanPage, Error> {
        self.read(|| self.store().scan_abandoned(key_prefix, name, cursor))
            .await
    }

    /// The claim with which a sweep completes `record`. Its stored fingerprint is already hashed, if the attempt had a key ring.
    pub(crate) async fn claim_of(
        &self,
        key: &[u8],
        record: &Inspection,
        retention: Duration,
    ) -> Result<Claim, Error> {
        let mut claim = self.claim(key, &record.fingerprint, retention, None).await?;
        claim.fingerprint.clone_from(&record.fingerprint);
        claim.keep(None);
        Ok(claim)
    }

    /// Whether a background task still repeats a command for `key`.
    pub(crate) fn is_confirming(&self, key: &[u8]) -> bool {
        self.repeater.backlog.has(key)
    }

    fn abandoned_attempt(&self, claim: &Claim, abandoned: &Abandoned) -> Result<Attempt<S>, Error> {
        let record = Record {
            is_resolution: true,
            ..Record::of(claim, &abandoned.owner)?
        };
        self.attempt(claim, record)
    }

    /// Repeats a command that changes nothing, after the same errors and for the same time as a BEGIN.
    async fn read<T, F>(&self, send: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (outage, mut pauses) = (&self.repeater.outage, Pauses::within(self.retry_for));
        loop {
            match send().await {
                Err(error) if outage.wait_to_repeat(&error, &mut pauses).await => {}
                reply => return reply.inspect(|_| outage.end()),
            }
        }
    }
}
