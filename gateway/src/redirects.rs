//! Repeats a redirect for a retry that starts again at the old URL.
//!
//! A released redirect frees its key, and the request at the new URL then takes it. The retry conflicts with that request,
//! so it must not reach the backend. The redirect therefore gets a record of its own, for the key and the fingerprint.
//! That record admits no work. If it is missing, the retry gets the layer's 409.

use std::time::Duration;

use http::header::LOCATION;
use http::{Response, StatusCode};
use idem_client::internal::{Admission, Confirmer, ConfirmerOptions};
use idem_client::{Encryption, Error, Store};
use idem_http::OperationKey;
use idem_http::internal::Reused;

use crate::config::Options;
use crate::reply::{Reply, full};
use crate::store::ReloadableStore;

/// A response extension: the backend's response has freed the key of this operation.
#[derive(Clone)]
pub(crate) struct Released(pub(crate) OperationKey);

pub(crate) struct Redirects {
    store: ReloadableStore,
    pub(crate) confirmer: Confirmer<ReloadableStore>,
    encryption: Option<Encryption>,
    retention: Duration,
}

impl Redirects {
    pub(crate) fn new(
        store: ReloadableStore,
        encryption: Option<Encryption>,
        options: &Options,
    ) -> Redirects {
        // A failover must not lose the record. After a second, COMPLETE continues without the response.
        let confirming = ConfirmerOptions {
            confirm_for: Duration::from_secs(1),
            retry_for: Some(options.retry_for),
            wait: Duration::ZERO,
            instrumented: false,
            encryption: encryption.clone(),
        };
        Redirects {
            confirmer: Confirmer::new(store.clone(), confirming),
            store,
            encryption,
            retention: options.retention,
        }
    }

    /// Stores a released redirect, or replaces a conflict with the redirect that the same request got before.
    pub(crate) async fn apply(&self, reply: Reply) -> Reply {
        let result = if let Some(Reused(operation)) = reply.extensions().get() {
            self.recall(&self.key(operation)).await
        } else if let Some(Released(operation)) = reply.extensions().get()
            && reply.status().is_redirection()
            && let Some(location) = reply.headers().get(LOCATION)
        {
            let redirect = [reply.status().as_str().as_bytes(), location.as_bytes()].concat();
            self.remember(&self.key(operation), redirect).await.map(|()| None)
        } else {
            return reply;
        };
        if let Err(error) = &result {
            tracing::warn!("cannot store or read a redirect, so a retry at its old URL gets 409: {error}");
        }
        result.ok().flatten().unwrap_or(reply)
    }

    async fn remember(&self, key: &[u8], redirect: Vec<u8>) -> Result<(), Error> {
        if let Admission::Acquired(attempt) = self.begin(key).await? {
            attempt.complete(redirect.into()).await?;
        }
        Ok(())
    }

    async fn recall(&self, key: &[u8]) -> Result<Option<Reply>, Error> {
        // Only BEGIN returns the result. INSPECT comes first, so that an ordinary conflict writes nothing.
        if self.store.current().inspect(key).await?.is_none() {
            return Ok(None);
        }
        match self.begin(key).await? {
            Admission::Completed(redirect) => Ok(replay(&redirect)),
            Admission::Acquired(attempt) => attempt.abort().await.map(|_| None),
            _ => Ok(None),
        }
    }

    async fn begin(&self, key: &[u8]) -> Result<Admission<ReloadableStore>, Error> {
        let mut claim = self.confirmer.claim(key, b"-", self.retention, None).await?;
        self.confirmer.begin(&mut claim).await
    }

    /// The key has the hash tag of the operation's own key, and so its shard.
    fn key(&self, operation: &OperationKey) -> Vec<u8> {
        let mut request = operation.fingerprint().as_bytes().to_vec();
        // Keys stay readable, and a plain hash would confirm a guess of the request.
        if let Some(encryption) = &self.encryption {
            request = encryption.fingerprint(&request);
        }
        [operation.storage_key().as_bytes(), b":", &request].concat()
    }
}

/// `redirect` is the three digits of the status, and then the `Location`.
fn replay(redirect: &[u8]) -> Option<Reply> {
    let (status, location) = redirect.split_at_checked(3)?;
    let reply = Response::builder()
        .status(StatusCode::from_bytes(status).ok()?)
        .header(LOCATION, location)
        .header("idempotent-replayed", "true");
    reply.body(full("")).ok()
}
