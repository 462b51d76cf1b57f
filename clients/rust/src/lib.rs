//! The Rust client for idemd: an executor that runs work once per key, and typed commands for the `redis` crate.
//!
//! ```
//! use idem_client::{Failure, IdempotentExecutor, MemoryStore};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // In production, use RedisStore::open("redis://127.0.0.1:6379")?
//! let once = IdempotentExecutor::builder(MemoryStore::new(), "billing:charge:").build()?;
//!
//! // Without `resolve_abandoned`, the order of a dead worker stays abandoned until an operator resolves it.
//! let charge = || async { Ok::<_, std::io::Error>("receipt 42".to_owned()) };
//! let first = once.call("order-17", "sha256:9f86d081").run_once(charge).await?;
//! assert_eq!(first, "receipt 42");
//!
//! // A repeat returns the stored value and does not run the work.
//! let again = once.call("order-17", "sha256:9f86d081").run_once(charge).await?;
//! assert_eq!(again, "receipt 42");
//!
//! // Another request has another fingerprint, so it cannot get this order's receipt.
//! let other = once.call("order-17", "sha256:60303ae2").run_once(charge).await;
//! assert!(matches!(other.unwrap_err().failure, Failure::Conflict));
//! # Ok(()) }
//! ```
//!
//! # Vocabulary
//! * The *key* identifies an operation.
//! * The *fingerprint* identifies the request's contents. The same key with a different fingerprint is a conflict.
//! * The *owner* identifies one attempt, never a worker.
//! * The *retention* is the lifetime of a result. A pending record stays until it is resolved.
//! * The *hold* is the time for which the server turns duplicates away. The executor renews it while the work runs. After it, a pending
//!   operation is *abandoned*.
//! * An operation is *forgotten* if it has no record, but is so old that the server may have lost one. It counts as abandoned.
//! * The *name* is the kind of an operation, and the *note* is a text about one operation. Only a pending record has them.
//! * A *store* holds the records: [`RedisStore`] for a server or a cluster, [`MemoryStore`] for tests.
//!
//! # Main types
//! * [`IdempotentExecutor`] runs work, stores its result and replays it.
//! * [`Call`] has the options of one call, such as its resolver, and [`CallError`] says why it has failed.
//! * [`Sweep`] resolves the abandoned operations that no caller retries.
//! * [`Operation`] gives the work a fencing token and derived keys.
//! * [`Encryption`] keeps results unreadable outside the application.
//! * [`AsyncIdempotencyCommands`] has one method per command.
//! * [`Error`] reports whether a command may have run, and whether a retry can succeed.
//!
//! # Invariants
//! * Stores and typed commands never resend a command that [may have run](Error::may_have_run).
//! * The executor repeats COMPLETE, ABORT, a BEGIN with RETRYABLE, and the commands that only read.
//! * A store sends commands only to one deployment: a configured one, or the first that it has seen ([`Identity`]).
//! * Arguments are validated before anything is sent.
//! * Logs, metrics and errors contain no keys, values or tokens. The exceptions are the key in a [`CallError`], and in the warnings about a
//!   dropped result and about an operation that a sweep could not resolve.
//!
//! # Compatibility
//! Enums, their struct variants and structs with public fields can grow in any release, so a `match` needs a last arm, and a pattern
//! needs `..`. A new method of [`Store`], [`Codec`] or another trait will have a default body.
//!
//! # Deliberately absent
//! A RESP implementation, a connection pool, retries of the work, and deletion of results.
//!
//! # Features
//! An idemd cluster and shards need no feature; see [`RedisStore::open_cluster`] and [`RedisStore::open_shards`].
//!
//! `cluster`, `sentinel`, `connection-manager` and `tls` enable the matching features of the `redis` crate. With `tls`,
//! the application must install a rustls crypto provider, or every call to a `rediss://` URL fails.
#![forbid(unsafe_code)]

mod classify;
mod codec;
mod commands;
mod confirmer;
mod connect;
mod derive;
mod diagnosis;
mod discovery;
mod encryption;
mod error;
mod executor;
mod fingerprint;
mod identity;
mod label;
mod limit;
mod memory;
mod outcome;
mod owner;
mod redis_store;
mod repeatable;
mod routing;
mod scan;
mod search;
mod store;
mod validate;

/// Re-exported, so that applications can use the same version.
pub use redis;

pub use idem_protocol::DeploymentId;

pub use codec::{Codec, CodecError, Json};
pub use commands::AsyncIdempotencyCommands;
pub use confirmer::Resolution;
pub use connect::ServerAddress;
pub use encryption::{Encryption, Key, KeyError, KeyFile, KeyRing, Secret};
pub use error::{Error, ErrorKind};
pub use executor::{
    AbandonedOperation, Call, CallError, ExecutorBuilder, Failure, IdempotentExecutor, Operation, Outcome,
    Sweep, SweepOutcome, SweepReport, WorkError,
};
pub use fingerprint::{Fingerprint, digest};
pub use identity::Identity;
pub use label::Label;
pub use limit::{Limit, LimitMode};
pub use memory::MemoryStore;
pub use outcome::{Abandoned, Begin, BeginOptions, Inspection, State};
pub use owner::OwnerToken;
pub use redis_store::RedisStore;
pub use scan::{ScanCursor, ScanPage};
pub use store::Store;
pub use validate::{KEY_BYTES, RESULT_BYTES, RETENTION_CEILING, RETENTION_MAX, TOKEN_BYTES};

/// Runs the README's example as a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// The parts that idem-http, idemctl, the gateway and the conformance suite share. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use metrics;

    pub use crate::confirmer::{
        Admission, Age, Attempt, Claim, Confirmer, ConfirmerOptions, RESOLUTIONS_MAX,
    };
    #[cfg(feature = "tls")]
    pub use crate::connect::read_certificates;
    pub use crate::derive::{derive, derive_for_request};
    pub use crate::diagnosis::{diagnose, is_at_maxclients, tls_problem};
    pub use crate::encryption::ring_mark;
    pub use crate::label::{Note, derived_name, traced_label};
    pub use crate::memory::{record_owners, remove_record};
    pub use crate::owner::{OwnerKind, OwnerMarks};
    pub use crate::repeatable::Repeatable;
    pub use crate::routing::redirect;
    pub use crate::search::{Search, is_working};
}
