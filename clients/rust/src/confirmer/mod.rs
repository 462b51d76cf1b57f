//! Sends the commands of an operation, and repeats those whose reply is lost until the server confirms them.
//!
//! ```text
//! BEGIN ────┬─ reply, error reply, or not sent ─▶ nothing to confirm
//!           ├─ no primary, or reply lost ───────▶ the same BEGIN with RETRYABLE, for `retry_for`
//!           ├─ reply lost, token given up ──────▶ ABORT, and again after 1, 3 and 10 s
//!           └─ caller dropped ──────────────────▶ wait for the reply; ABORT if it is `acquired` or lost
//! COMPLETE ─── no reply, or caller dropped ─────▶ the same COMPLETE until a reply
//! ABORT ────── no reply, or caller dropped ─────▶ the same ABORT until a reply
//! ```
//!
//! Invariants
//! * Each attempt has a new owner token. A late ABORT therefore cannot remove the record of another attempt.
//! * BEGIN never follows the work or an ABORT with the same token.
//! * ABORT never follows COMPLETE, nor a BEGIN with REPEAT.
//! * A command enters the backlog before its caller returns or is dropped, so `idle` cannot miss it.
//! * A call whose commands get replies spawns no task and does not enter the backlog.

mod abandoned;
mod age;
mod attempt;
mod backlog;
mod claim;
mod command;
mod outage;
mod pauses;
mod repeat;
mod report;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;

pub use age::Age;
pub use attempt::Attempt;
pub use claim::Claim;
pub(crate) use pauses::Pauses;
pub(crate) use report::count_outcome;

use crate::encryption::{Encryption, is_encrypted, ring_mark};
use crate::error::{Error, ErrorKind};
use crate::label::Label;
use crate::outcome::{Abandoned, Begin, BeginOptions};
use crate::owner::{OwnerKind, OwnerMarks, OwnerToken, owner_here};
use crate::store::Store;
use crate::validate;
use backlog::Backlog;
use command::Record;
use outage::Outage;
use repeat::Repeater;

/// Covers several response timeouts and a failover or a restart.
const DEFAULT_RETRY_FOR: Duration = Duration::from_secs(15);

/// How often one call asks its resolver. After the first [`Resolution::RunAgain`], the server may have forgotten a later attempt,
/// so BEGIN can reply `abandoned` a second time.
pub const RESOLUTIONS_MAX: usize = 2;

/// The settings of a [`Confirmer`].
#[derive(Clone, Debug)]
pub struct ConfirmerOptions {
    /// How long a caller waits for COMPLETE or ABORT.
    pub confirm_for: Duration,
    /// See [`ExecutorBuilder::retry_for`](crate::ExecutorBuilder::retry_for). `None` selects the default.
    pub retry_for: Option<Duration>,
    /// See [`ExecutorBuilder::wait`](crate::ExecutorBuilder::wait).
    pub wait: Duration,
    /// Logs failures, and reports the metrics of the background tasks; see [`IdempotentExecutor`](crate::IdempotentExecutor).
    pub instrumented: bool,
    /// Encrypts results and fingerprints.
    pub encryption: Option<Encryption>,
}

/// The result of [`Confirmer::begin`].
#[derive(Debug)]
#[must_use = "the work may run only after `Acquired`"]
pub enum Admission<S: Store> {
    /// The caller owns the record and should run the work.
    Acquired(Attempt<S>),
    /// An earlier attempt has not completed.
    Pending,
    /// The hold of an earlier attempt has ended; see [`Confirmer::inspect_abandoned`].
    Abandoned(Abandoned),
    /// The key was used with a different fingerprint.
    Conflict,
    /// The operation has completed with this result.
    Completed(Vec<u8>),
}

/// The application's decision about an abandoned operation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Resolution<T> {
    /// The work took effect. This value becomes its result.
    Completed(T),
    /// The work had no effect, and may run again.
    ///
    /// **ABORT does not stop the old worker.** Choose this only if that worker can no longer act, or if the provider
    /// deduplicates by operation key.
    RunAgain,
    /// The effect is unknown. The operation stays abandoned.
    Unknown,
}

/// Sends BEGIN, COMPLETE and ABORT, so that a lost reply or a dropped future leaves no key pending.
///
/// The executor and the HTTP layer are built on it. Clones share their state. Calls need a tokio runtime with timers.
///
/// A background task repeats each unanswered command until a reply or the record's deadline. A kept record has no deadline, so
/// the task then stops one retention after the first try. While 1,024 operations or
/// 64 MiB wait, [`begin`](Confirmer::begin) fails. Operations that have already begun are always confirmed.
#[derive(Clone)]
pub struct Confirmer<S> {
    repeater: Arc<Repeater<S>>,
    retry_for: Duration,
    wait: Duration,
    encryption: Option<Encryption>,
}

impl<S> fmt::Debug for Confirmer<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Confirmer")
            .field("unconfirmed", &self.unconfirmed())
            .finish_non_exhaustive()
    }
}

impl<S> Confirmer<S> {
    pub(crate) fn store(&self) -> &S {
        &self.repeater.store
    }

    /// The number of operations that background tasks are confirming.
    pub fn unconfirmed(&self) -> usize {
        self.repeater.backlog.operations()
    }

    /// Waits until no operation is unconfirmed. Call it at shutdown, after the last call has ended.
    ///
    /// While the store is down, this can take as long as the retention. Wrap it in a timeout. It does not wait for an
    /// ABORT while the store's addresses lead to another deployment.
    pub async fn idle(&self) {
        self.repeater.backlog.empty().await;
    }
}

impl<S: Store> Confirmer<S> {
    /// Creates a confirmer. Opens no connection.
    pub fn new(store: S, options: ConfirmerOptions) -> Confirmer<S> {
        Confirmer {
            retry_for: options.retry_for.unwrap_or(DEFAULT_RETRY_FOR),
            wait: options.wait,
            encryption: options.encryption,
            repeater: Arc::new(Repeater {
                store,
                confirm_for: options.confirm_for,
                backlog: Arc::new(Backlog::new(options.instrumented)),
                outage: Outage::default(),
            }),
        }
    }

    /// Prepares a call, and gets its encryption key. Sends nothing.
    ///
    /// * `key` is the full key: at most 4096 bytes. `fingerprint` has 1 to 128 bytes.
    /// * `retention` is 1 ms to 90 days in whole milliseconds. The server rejects more than its `idem-max-ttl-ms`.
    /// * `hold` is the time for the work, in whole milliseconds. A hold above the retention is reduced to the retention.
    ///
    /// # Errors
    /// An argument is invalid, or the key ring has no key.
    pub async fn claim(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        retention: Duration,
        hold: Option<Duration>,
    ) -> Result<Claim, Error> {
        validate::key(key)?;
        validate::token("fingerprint", fingerprint)?;
        validate::ttl_ms(retention, validate::RETENTION_CEILING)?;
        let mut claim = Claim {
            key: key.into(),
            fingerprint: fingerprint.to_vec(),
            other_fingerprint: None,
            retention,
            hold: hold.map(|hold| hold.min(retention)),
            keep: false,
            is_sliding: false,
            age: None,
            repeat_for: None,
            fence: false,
            label: Label::default(),
            owner_kind: OwnerKind::Plain,
            encryption_key: None,
        };
        if let Some(encryption) = &self.encryption {
            // After the work, a failure of the ring would lose the result.
            claim.encryption_key = Some(encryption.current_key(key).await?);
            claim.fingerprint = encryption.fingerprint(fingerprint);
            claim.other_fingerprint = (encryption.allows_plaintext && claim.fingerprint != fingerprint)
                .then(|| fingerprint.to_vec());
        }
        Ok(claim)
    }

    /// Sends BEGIN with a new owner token. After `pending`, asks again until `wait` has passed.
    ///
    /// # Errors
    /// Too many operations are unconfirmed ([`ErrorKind::Overloaded`]), BEGIN fails, its reply arrives too late in the hold, or the
    /// stored result cannot be decrypted. The caller must not run the work.
    pub async fn begin(&self, claim: &mut Claim) -> Result<Admission<S>, Error> {
        let (mut pauses, mut has_tried_both) = (Pauses::within(self.wait), false);
        loop {
            match self.begin_or_take_over(claim).await? {
                Admission::Pending if pauses.sleep().await => {}
                Admission::Conflict => match claim.other_fingerprint.as_mut().filter(|_| !has_tried_both) {
                    Some(other) => {
                        std::mem::swap(other, &mut claim.fingerprint);
                        has_tried_both = true;
                    }
                    None => return Ok(Admission::Conflict),
                },
                Admission::Completed(stored) => {
                    return self.decrypt(claim, stored).await.map(Admission::Completed);
                }
                admission => return Ok(admission),
            }
        }
    }

    /// Sends BEGIN, and after `abandoned` a second one with REPEAT if the claim allows it.
    ///
    /// Each REPEAT follows its own `abandoned`. During a wait, an attempt without the mark could have replaced the marked one.
    async fn begin_or_take_over(&self, claim: &Claim) -> Result<Admission<S>, Error> {
        let admission = self.confirm_and_begin(claim).await?;
        match &admission {
            Admission::Abandoned(abandoned) if let Some(limit) = claim.repeat_after(&abandoned.owner) => {
                self.begin_once(claim, Some(limit)).await
            }
            _ => Ok(admission),
        }
    }

    async fn decrypt(&self, claim: &Claim, stored: Vec<u8>) -> Result<Vec<u8>, Error> {
        match &self.encryption {
            Some(encryption) => encryption.decrypt(&claim.key, &claim.fingerprint, stored).await,
            None if is_encrypted(&stored) => {
                let text = "the stored result is encrypted; configure the key ring";
                Err(Error::new(ErrorKind::Undecryptable, text, false))
            }
            None => Ok(stored),
        }
    }

    /// An unconfirmed command of this confirmer may block the key. The call then sends that command and begins once more.
    async fn confirm_and_begin(&self, claim: &Claim) -> Result<Admission<S>, Error> {
        // A lookup after BEGIN would miss a command that was confirmed just after the server replied `pending`.
        let unconfirmed = self.repeater.backlog.admit(&claim.key)?;
        let admission = self.begin_once(claim, None).await?;
        if unconfirmed.is_empty() || matches!(admission, Admission::Acquired(_) | Admission::Completed(_)) {
            return Ok(admission);
        }
        let sends = unconfirmed
            .iter()
            .map(|command| self.repeater.send_early(command));
        match (try_join_all(sends).await, admission) {
            (Ok(_), _) => self.begin_once(claim, None).await,
            // A resolver must not replace a result that this process is about to store.
            (Err(_), Admission::Abandoned(_)) => Ok(Admission::Pending),
            (Err(_), admission) => Ok(admission),
        }
    }

    /// Sends BEGIN until it is answered, or until `retry_for` has passed.
    async fn begin_once(&self, claim: &Claim, repeat: Option<Duration>) -> Result<Admission<S>, Error> {
        let options = BeginOptions {
            hold: claim.hold,
            keep: claim.keep,
            sliding: claim.is_sliding,
            age: None,
            repeat,
            retryable: !self.retry_for.is_zero(),
            fence: claim.fence,
            label: claim.label,
        };
        let ring = self.encryption.as_ref().map(ring_mark);
        let marks = OwnerMarks {
            ring: ring.as_deref(),
            kind: claim.owner_kind,
            is_repeatable: claim.is_repeatable(),
        };
        let mut pauses = Pauses::within(self.retry_for);
        loop {
            let owner = owner_here(marks, OwnerToken::random()?);
            let record = Record {
                is_takeover: repeat.is_some(),
                ..Record::of(claim, &owner)?
            };
            let mut attempt = self.attempt(claim, record)?;
            match attempt.begin(options, claim.age, &mut pauses).await? {
                // Another caller may already have resolved the record, or could do so while the provider still acts on this attempt.
                Begin::Acquired { .. } if attempt.hold_ends_within(claim.hold_needed()) => {}
                Begin::Abandoned(abandoned) if abandoned.owner == owner => {}
                Begin::Acquired { .. } => return Ok(Admission::Acquired(attempt)),
                Begin::Pending => return Ok(Admission::Pending),
                Begin::Abandoned(abandoned) => return Ok(Admission::Abandoned(abandoned)),
                Begin::Conflict => return Ok(Admission::Conflict),
                Begin::Completed(result) => return Ok(Admission::Completed(result)),
            }
            // Without a lost reply, the hold is too short for one round trip, and a new token would be late too.
            let may_succeed = attempt.has_lost_begin();
            // The confirmer repeats a failed ABORT, and the caller needs the reason below.
            if !(attempt.abort().await.is_ok() && may_succeed && pauses.sleep().await) {
                let message = "the reply to BEGIN arrived too late in the hold; retry, or use a longer hold";
                return Err(Error::new(ErrorKind::Timeout, message, true));
            }
        }
    }

    fn attempt(&self, claim: &Claim, record: Record) -> Result<Attempt<S>, Error> {
        Attempt::new(Arc::clone(&self.repeater), record, claim.encryption_key.clone())
    }
}
