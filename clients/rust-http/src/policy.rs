//! The layer's configuration.
//!
//! [`Builder::build`](crate::Builder::build) validates the namespace and all settings once. The service validates principal and scope per
//! request.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, HeaderValue, Request, StatusCode};
use idem_client::internal::{Confirmer, OwnerKind, Repeatable};
use idem_client::{Encryption, RETENTION_CEILING, RETENTION_MAX};
use idem_http_format::hash::STORAGE_PREFIX;
use idem_http_format::headers::{can_mark_replay, can_store, is_private};
use idem_http_format::limits::{BODY_BYTES_MAX, FIELD_BYTES_MAX};
use tokio::sync::Semaphore;

use crate::key::IDEMPOTENCY_KEY;
use crate::log::LogRate;
use crate::principal::Principal;
use crate::resolver::Resolver;
use crate::scope::Scope;

/// [`Policy::idle`] acquires all permits in one call, which takes a `u32`.
const PERMITS_MAX: usize = if Semaphore::MAX_PERMITS < u32::MAX as usize {
    Semaphore::MAX_PERMITS
} else {
    u32::MAX as usize
};

const DEFAULT_HOLD: Duration = Duration::from_secs(120);

/// How long a client waits for COMPLETE, and separately for a resolver.
const DEFAULT_PATIENCE: Duration = Duration::from_secs(30);

/// The status for a key that is reused with a different request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Profile {
    /// 409.
    #[default]
    Standard,
    /// 422, as in draft-ietf-httpapi-idempotency-key-header.
    Ietf,
}

/// How long the record of a failed request stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeepUnresolved {
    /// `KEEP SLIDING`: until its retries have ended.
    WhileRetried,
    /// `KEEP`: until it is resolved.
    Always,
    /// Until one retention after its BEGIN.
    No,
}

/// An invalid setting, detected when the layer is built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The namespace is empty or too long.
    #[error("the namespace has {bytes} bytes, expected 1 to {FIELD_BYTES_MAX}")]
    #[non_exhaustive]
    Namespace {
        /// The length of the namespace.
        bytes: usize,
    },
    /// The constant scope is empty or too long.
    #[error("the scope has {bytes} bytes, expected 1 to {FIELD_BYTES_MAX}")]
    #[non_exhaustive]
    Scope {
        /// The length of the scope.
        bytes: usize,
    },
    /// The key prefix is empty or too long, or has a character that marks a hash tag.
    #[error("key_prefix must have 1 to 128 printable ASCII characters, without spaces or braces")]
    KeyPrefix,
    /// The retention is out of range or has a fraction of a millisecond.
    #[error(
        "retention is {0:?}, expected 1 ms to max_retention (default: 7 days) in whole milliseconds; \
         the server's idem-max-ttl-ms must allow it too"
    )]
    Retention(Duration),
    /// The upper bound of the retention is out of range or has a fraction of a millisecond.
    #[error("max_retention is {0:?}, expected 1 ms to 90 days in whole milliseconds")]
    MaxRetention(Duration),
    /// The hold is out of range or has a fraction of a millisecond.
    #[error("hold is {0:?}, expected 1 ms to the retention in whole milliseconds")]
    Hold(Duration),
    /// `created_at` is set, but `keep_unresolved` is off.
    #[error("created_at needs keep_unresolved")]
    CreatedAt,
    /// `repeatable` is on, but `keep_unresolved` was turned off.
    #[error("repeatable needs keep_unresolved, because an expired key could run after repeat_for")]
    Repeatable,
    /// `repeat_for` is below 1 ms, or `repeatable` is off.
    #[error("repeat_for needs repeatable, and must be at least 1 ms")]
    RepeatFor,
    /// The request body limit is out of range.
    #[error("max_request_bytes is {0}, expected 1 to {BODY_BYTES_MAX}")]
    MaxRequestBytes(usize),
    /// The response body limit is out of range.
    #[error("max_response_bytes is {0}, expected 1 to {BODY_BYTES_MAX}")]
    MaxResponseBytes(usize),
    /// The limit of attempts in flight is out of range.
    #[error("max_in_flight is {0}, expected 1 to {PERMITS_MAX}")]
    MaxInFlight(usize),
    /// The replay header already has a meaning in HTTP.
    #[error("replay_header `{0}` is a reserved header; choose another name")]
    ReplayHeader(HeaderName),
    /// The header carries credentials, describes one connection or begins with `idemd-`, so a replay must not repeat it.
    #[error("replay_headers cannot store `{0}`; remove it from the list")]
    ReplayHeaders(HeaderName),
    /// The problem type prefix contains a character that is invalid in a URI.
    #[error("problem_base may contain only URI characters")]
    ProblemBase,
}

pub(crate) type PrincipalFn = Box<dyn Fn(&Parts) -> Option<Principal> + Send + Sync>;
pub(crate) type CreatedAtFn = Box<dyn Fn(&Parts, &str) -> Option<SystemTime> + Send + Sync>;
pub(crate) type NoteFn = Box<dyn Fn(&Request<Bytes>) -> String + Send + Sync>;
pub(crate) type StatusFilter = Box<dyn Fn(StatusCode) -> bool + Send + Sync>;

/// The optional settings. [`Builder`](crate::Builder) documents each one.
pub(crate) struct Settings {
    pub(crate) key_prefix: String,
    pub(crate) owner_kind: OwnerKind,
    pub(crate) retention: Duration,
    pub(crate) max_retention: Duration,
    pub(crate) hold: Option<Duration>,
    pub(crate) keep_unresolved: KeepUnresolved,
    pub(crate) note: Option<NoteFn>,
    pub(crate) repeatable: Repeatable,
    pub(crate) created_at: Option<CreatedAtFn>,
    pub(crate) resolver: Option<Resolver>,
    pub(crate) max_request_bytes: usize,
    pub(crate) max_response_bytes: usize,
    /// Only the gateway has one.
    pub(crate) response_timeout: Option<Duration>,
    pub(crate) max_in_flight: usize,
    pub(crate) retry_after_seconds: u32,
    pub(crate) profile: Profile,
    pub(crate) replay_header: Option<HeaderName>,
    pub(crate) replay_headers: Vec<HeaderName>,
    pub(crate) key_header: HeaderName,
    pub(crate) key_required: bool,
    pub(crate) retry_for: Option<Duration>,
    pub(crate) wait: Duration,
    pub(crate) challenge: Option<HeaderValue>,
    pub(crate) problem_base: String,
    pub(crate) store_status: StatusFilter,
    pub(crate) instrumented: bool,
    pub(crate) encryption: Option<Encryption>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            key_prefix: STORAGE_PREFIX.to_owned(),
            owner_kind: OwnerKind::Http,
            retention: Duration::from_secs(24 * 60 * 60),
            max_retention: RETENTION_MAX,
            hold: None,
            keep_unresolved: KeepUnresolved::WhileRetried,
            note: None,
            repeatable: Repeatable::default(),
            created_at: None,
            resolver: None,
            max_request_bytes: 64 * 1024,
            max_response_bytes: 64 * 1024,
            response_timeout: None,
            max_in_flight: 1024,
            retry_after_seconds: 1,
            profile: Profile::Standard,
            replay_header: Some(HeaderName::from_static("idempotent-replayed")),
            replay_headers: Vec::new(),
            key_header: HeaderName::from_static(IDEMPOTENCY_KEY),
            key_required: true,
            retry_for: None,
            wait: Duration::ZERO,
            challenge: None,
            problem_base: "urn:idem:http:problem:".to_owned(),
            store_status: Box::new(|_| true),
            instrumented: false,
            encryption: None,
        }
    }
}

impl Settings {
    /// The gateway's default covers the backend and the repeats of COMPLETE, which may each take its timeout.
    pub(crate) fn effective_hold(&self) -> Duration {
        let default = self
            .response_timeout
            .map_or(DEFAULT_HOLD, |timeout| 2 * timeout + Duration::from_secs(60));
        self.hold.unwrap_or(default.min(self.retention))
    }

    pub(crate) fn patience(&self) -> Duration {
        self.response_timeout.unwrap_or(DEFAULT_PATIENCE)
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let is_prefix_char = |byte: u8| byte.is_ascii_graphic() && !b"{}".contains(&byte);
        if !(1..=128).contains(&self.key_prefix.len()) || !self.key_prefix.bytes().all(is_prefix_char) {
            return Err(ConfigError::KeyPrefix);
        }
        let is_valid = |time: Duration, max| {
            !time.is_zero() && time <= max && time.subsec_nanos().is_multiple_of(1_000_000)
        };
        if !is_valid(self.max_retention, RETENTION_CEILING) {
            return Err(ConfigError::MaxRetention(self.max_retention));
        }
        if !is_valid(self.retention, self.max_retention) {
            return Err(ConfigError::Retention(self.retention));
        }
        if let Some(hold) = self.hold.filter(|hold| !is_valid(*hold, self.retention)) {
            return Err(ConfigError::Hold(hold));
        }
        self.repeatable.check().map_err(|_| ConfigError::RepeatFor)?;
        if self.repeatable.is_on && self.keep_unresolved == KeepUnresolved::No {
            return Err(ConfigError::Repeatable);
        }
        if self.created_at.is_some() && self.keep_unresolved == KeepUnresolved::No {
            return Err(ConfigError::CreatedAt);
        }
        if !(1..=BODY_BYTES_MAX).contains(&self.max_request_bytes) {
            return Err(ConfigError::MaxRequestBytes(self.max_request_bytes));
        }
        if !(1..=BODY_BYTES_MAX).contains(&self.max_response_bytes) {
            return Err(ConfigError::MaxResponseBytes(self.max_response_bytes));
        }
        if !(1..=PERMITS_MAX).contains(&self.max_in_flight) {
            return Err(ConfigError::MaxInFlight(self.max_in_flight));
        }
        if let Some(name) = self.replay_header.as_ref().filter(|name| !can_mark_replay(name)) {
            return Err(ConfigError::ReplayHeader(name.clone()));
        }
        let is_refused = |name: &&HeaderName| {
            !can_store(name) || is_private(name) || self.replay_header.as_ref() == Some(name)
        };
        if let Some(name) = self.replay_headers.iter().find(is_refused) {
            return Err(ConfigError::ReplayHeaders(name.clone()));
        }
        let is_uri_char = |byte: u8| byte.is_ascii_graphic() && !br#""<>\^`{|}"#.contains(&byte);
        if !self.problem_base.bytes().all(is_uri_char) {
            return Err(ConfigError::ProblemBase);
        }
        Ok(())
    }
}

/// A validated configuration, shared by all services of one layer.
pub(crate) struct Policy<S> {
    pub(crate) confirmer: Confirmer<S>,
    pub(crate) namespace: String,
    pub(crate) principal: PrincipalFn,
    pub(crate) scope: Scope,
    pub(crate) settings: Settings,
    pub(crate) log_rate: LogRate,
    /// Each attempt in flight holds one permit.
    pub(crate) permits: Arc<Semaphore>,
}

impl<S> Policy<S> {
    /// Waits until no attempt holds a permit and no operation is unconfirmed.
    pub(crate) async fn idle(&self) {
        let all = u32::try_from(self.settings.max_in_flight).expect("validated to be at most PERMITS_MAX");
        // This cannot fail, because the semaphore is never closed.
        let _permits = self.permits.acquire_many(all).await;
        // Only attempts add unconfirmed operations, so this wait comes second.
        self.confirmer.idle().await;
    }
}
