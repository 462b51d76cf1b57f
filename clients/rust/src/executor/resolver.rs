//! BEGIN, and the commands around each question to the resolver. A sweep asks and completes in the same way.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::IdempotentExecutor;
use super::abandoned::AbandonedOperation;
use super::call::{Call, Resolver};
use super::error::Failure;
use super::work_error::take_no_effect;
use crate::codec::Codec;
use crate::confirmer::{Admission, Claim, RESOLUTIONS_MAX, Resolution, count_outcome};
use crate::label::Note;
use crate::outcome::Abandoned;
use crate::store::Store;

impl<T, E, S, C> Call<'_, T, E, S, C>
where
    T: Serialize + DeserializeOwned,
    E: 'static,
    S: Store,
    C: Codec,
{
    /// Sends BEGIN, and passes an abandoned record to the resolver.
    pub(super) async fn begin(&mut self, claim: &mut Claim) -> Result<Admission<S>, Failure<T, E>> {
        let confirmer = &self.executor.confirmer;
        let mut admission = confirmer.begin(claim).await.map_err(Failure::before_work)?;
        for _ in 0..RESOLUTIONS_MAX {
            let Admission::Abandoned(abandoned) = &admission else {
                break;
            };
            if let Some(last) = self.resolve(claim, abandoned).await? {
                return Ok(last);
            }
            admission = confirmer.begin(claim).await.map_err(Failure::before_work)?;
        }
        Ok(admission)
    }

    /// Asks the resolver, and applies its answer. Returns `None` if the record has changed, so that BEGIN must follow.
    async fn resolve(
        &mut self,
        claim: &Claim,
        abandoned: &Abandoned,
    ) -> Result<Option<Admission<S>>, Failure<T, E>> {
        let executor = self.executor;
        let Some(resolver) = &mut self.resolver else {
            return Ok(Some(Admission::Abandoned(abandoned.clone())));
        };
        let Some(resolution) = executor.ask(resolver, claim, abandoned).await? else {
            return Ok(None);
        };
        match resolution {
            Resolution::Completed(value) => {
                let stored = executor.store_answer(claim, abandoned, value).await?;
                self.is_resolved = stored.is_some();
                Ok(stored.map(|(_, result)| Admission::Completed(result.into())))
            }
            Resolution::RunAgain => {
                let released = executor.confirmer.abort_abandoned(claim, abandoned).await;
                if released.map_err(Failure::Store)? {
                    count_outcome("run_again");
                }
                Ok(None)
            }
            Resolution::Unknown => Ok(Some(Admission::Abandoned(abandoned.clone()))),
        }
    }
}

impl<S: Store, C: Codec> IdempotentExecutor<S, C> {
    /// Sends INSPECT, and asks the resolver. Returns `None` without asking if the record has changed.
    pub(super) async fn ask<T, E: 'static>(
        &self,
        resolver: &mut Resolver<'_, T, E>,
        claim: &Claim,
        abandoned: &Abandoned,
    ) -> Result<Option<Resolution<T>>, Failure<T, E>> {
        let record = self.confirmer.inspect_abandoned(claim, abandoned).await;
        let Some(record) = record.map_err(Failure::Store)? else {
            return Ok(None);
        };
        let note = Note::parse(&record.note);
        let answer = resolver(AbandonedOperation {
            key: claim.key[self.options.key_prefix.len()..].to_vec(),
            full_key: Arc::clone(&claim.key),
            fingerprint: claim.fingerprint.clone(),
            owner: record.owner,
            since: abandoned.since,
            created_at: record
                .created_ms
                .and_then(|ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms))),
            forgotten: abandoned.is_forgotten(),
            name: String::from_utf8_lossy(&record.name).into_owned(),
            note: note.text,
            trace_id: note.trace_id,
        });
        let resolution = answer.await.map_err(|mut error| {
            take_no_effect(&mut error);
            Failure::Resolver(error)
        })?;
        Ok(Some(resolution))
    }

    /// Completes the abandoned attempt with a resolver's `value`. Returns that value and its encoding, or `None` if the record
    /// has changed.
    pub(super) async fn store_answer<T: Serialize + DeserializeOwned, E>(
        &self,
        claim: &Claim,
        abandoned: &Abandoned,
        value: T,
    ) -> Result<Option<(T, Bytes)>, Failure<T, E>> {
        let result = match self.encode(&value) {
            Ok(result) => result,
            Err(error) => return Err(Failure::Unstorable { value, error }),
        };
        let completed = self
            .confirmer
            .complete_abandoned(claim, abandoned, result.clone());
        match completed.await {
            Ok(is_stored) => Ok(is_stored.then_some((value, result))),
            Err(error) if error.is_rejection() => Err(Failure::Unstorable {
                value,
                error: error.into(),
            }),
            Err(error) => Err(Failure::Store(error)),
        }
    }
}
