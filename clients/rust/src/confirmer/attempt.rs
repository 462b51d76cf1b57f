//! The commands of one owner. The caller sends COMPLETE or ABORT once; a background task repeats it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::age::Age;
use super::command::{Action, Command, Record};
use super::pauses::Pauses;
use super::repeat::{BeginInFlight, Repeater};
use crate::encryption::Key;
use crate::error::{Error, ErrorKind};
use crate::outcome::{Begin, BeginOptions};
use crate::store::Store;

/// An acquired operation. Dropping it leaves the record pending, because the work may have taken effect.
#[must_use = "the record stays pending without `complete` or `abort`"]
pub struct Attempt<S: Store> {
    repeater: Arc<Repeater<S>>,
    /// A future may be dropped outside of its runtime.
    runtime: Handle,
    record: Arc<Record>,
    /// The end of the repeats. Counted from the reply to BEGIN, so the record expires first. A kept record does not
    /// expire, so its time counts from the first COMPLETE or ABORT.
    deadline: Instant,
    is_confirming: bool,
    hold_until: Option<Instant>,
    fence: u64,
    encryption_key: Option<Key>,
    /// A BEGIN with RETRYABLE has no reply. It may arrive after an ABORT, and create the record again.
    has_lost_begin: bool,
    on_drop: Option<Action>,
}

impl<S: Store> fmt::Debug for Attempt<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attempt")
            .field("hold_until", &self.hold_until)
            .finish_non_exhaustive()
    }
}

impl<S: Store> Attempt<S> {
    /// The time at which the caller must stop the work, or `None` without a hold.
    ///
    /// It is counted from before BEGIN was sent, so it precedes the first `abandoned` reply.
    pub fn hold_until(&self) -> Option<Instant> {
        self.hold_until
    }

    /// Whether the attempt has taken an abandoned one over, which may have had its effect. [`abort`](Self::abort) then does nothing.
    pub fn is_takeover(&self) -> bool {
        self.record.is_takeover
    }

    /// Stores `result` (at most 4 MiB with the overhead of encryption).
    /// Returns false if the record has expired, was lost, or was resolved differently.
    ///
    /// COMPLETE is repeated until the server replies, even if the future is dropped.
    ///
    /// # Errors
    /// The server rejects COMPLETE permanently, or does not accept it within `confirm_for`. In the second case, the
    /// repeats continue in the background.
    pub fn complete(mut self, result: Bytes) -> impl Future<Output = Result<bool, Error>> + Send {
        // The server accepts a repeated COMPLETE only with the same bytes, so the result is encrypted once.
        let result = match &self.encryption_key {
            Some(key) => key
                .encrypt(&self.record.key, &self.record.fingerprint, &result)
                .map(Bytes::from),
            None => Ok(result),
        };
        let action = result.map(Action::Complete);
        self.on_drop = action.as_ref().ok().cloned();
        async move {
            let action = action?;
            let started = Instant::now();
            let first_error = match self.send(&action).await {
                Err(error) if error.is_unanswered() => error,
                Ok(true) => return Ok(true),
                refusal => {
                    self.report_dropped();
                    return refusal;
                }
            };
            self.on_drop = None;
            let time_left = self.repeater.confirm_for.saturating_sub(started.elapsed());
            let reply = match timeout(time_left, self.spawn(action, None)).await {
                Ok(Ok(Some(reply))) => reply,
                _ => Err(first_error),
            };
            reply.map_err(Error::after_repeats)
        }
    }

    /// Removes the record. Use it only for work that had no effect. Returns false if the record was already gone.
    ///
    /// # Errors
    /// The first ABORT fails. It is repeated in the background, unless the server rejected it permanently.
    pub fn abort(mut self) -> impl Future<Output = Result<bool, Error>> + Send {
        let action = self.on_drop.get_or_insert(Action::Abort).clone();
        async move { self.send(&action).await }
    }

    /// Logs that the record will not get the result of this attempt's work.
    pub(crate) fn report_dropped(&self) {
        self.repeater.backlog.reporter.dropped(&self.record);
    }

    pub(crate) fn owner(&self) -> &[u8] {
        &self.record.owner
    }

    /// The fencing token, or 0 if the claim has not asked for one.
    pub(crate) fn fence(&self) -> u64 {
        self.fence
    }

    /// Sends EXTEND once.
    pub(crate) async fn extend(&self, hold: Duration) -> Result<bool, Error> {
        let Record {
            key,
            fingerprint,
            owner,
            ..
        } = &*self.record;
        self.repeater.store.extend(key, fingerprint, owner, hold).await
    }

    pub(crate) fn set_abort_on_drop(&mut self, abort_on_drop: bool) {
        self.on_drop = abort_on_drop.then_some(Action::AbortFailedWork);
    }

    pub(super) fn new(
        repeater: Arc<Repeater<S>>,
        record: Record,
        encryption_key: Option<Key>,
    ) -> Result<Attempt<S>, Error> {
        Ok(Attempt {
            repeater,
            runtime: Handle::try_current().map_err(|_| Error::invalid("the call needs a tokio runtime"))?,
            deadline: Instant::now() + record.retention,
            is_confirming: false,
            record: Arc::new(record),
            hold_until: None,
            fence: 0,
            encryption_key,
            has_lost_begin: false,
            on_drop: None,
        })
    }

    pub(super) fn hold_ends_within(&self, time: Duration) -> bool {
        self.hold_until.is_some_and(|end| Instant::now() + time >= end)
    }

    pub(super) fn has_lost_begin(&self) -> bool {
        self.has_lost_begin
    }

    /// Sends BEGIN, and repeats it after each of the `pauses` while no primary answers.
    pub(super) async fn begin(
        &mut self,
        mut options: BeginOptions,
        age: Option<Age>,
        pauses: &mut Pauses,
    ) -> Result<Begin, Error> {
        loop {
            options.age = age.map(Age::now);
            // The server counts the hold from the first BEGIN that it executes.
            if !self.has_lost_begin {
                self.hold_until = options.hold.map(|hold| Instant::now() + hold);
            }
            let error = match self.send_begin(options).await {
                Ok(Begin::Acquired { fence: None }) if options.fence => {
                    Error::new(ErrorKind::Protocol, "the server has sent no fencing token", true)
                }
                Ok(reply) => {
                    self.repeater.outage.end();
                    if let Begin::Acquired { fence } = reply {
                        (self.on_drop, self.fence) = (None, fence.unwrap_or_default());
                    }
                    return Ok(reply);
                }
                Err(error) => error,
            };
            if error.may_have_run() {
                (self.on_drop, self.has_lost_begin) = (Some(Action::UndoBegin), options.retryable);
            }
            if !self.repeater.outage.wait_to_repeat(&error, pauses).await {
                return Err(if self.has_lost_begin {
                    error.after_repeats()
                } else {
                    error
                });
            }
        }
    }

    async fn send_begin(&mut self, options: BeginOptions) -> Result<Begin, Error> {
        let (repeater, record) = (Arc::clone(&self.repeater), Arc::clone(&self.record));
        let begin = Box::pin(async move {
            let (key, fingerprint, owner) = (&record.key, &record.fingerprint, &record.owner);
            let (store, ttl) = (&repeater.store, record.retention);
            store.begin(key, fingerprint, owner, ttl, options).await
        });
        let mut guard = BeginGuard {
            attempt: self,
            begin: None,
        };
        let reply = guard.begin.insert(begin).await;
        guard.begin = None;
        reply
    }

    /// Sends the command once. A final reply leaves nothing to do on drop, unless a lost BEGIN can undo an ABORT.
    async fn send(&mut self, action: &Action) -> Result<bool, Error> {
        self.start_confirming();
        let reply = timeout(
            self.repeater.confirm_for,
            self.repeater.send(&self.record, action),
        )
        .await
        .map_err(|_| Error::new(ErrorKind::Timeout, "the server did not reply in time", true))?;
        let is_lasting = !self.has_lost_begin || matches!(action, Action::Complete(_));
        if is_lasting && !reply.as_ref().is_err_and(Error::is_unanswered) {
            self.on_drop = None;
        }
        reply
    }

    fn start_confirming(&mut self) {
        if self.record.is_kept && !self.is_confirming {
            self.deadline = Instant::now() + self.record.retention;
        }
        self.is_confirming = true;
    }

    fn spawn(
        &mut self,
        action: Action,
        begin: Option<BeginInFlight>,
    ) -> JoinHandle<Option<Result<bool, Error>>> {
        self.start_confirming();
        let action = match action {
            Action::Complete(_) => action,
            _ if self.has_lost_begin => Action::UndoBegins,
            _ => action,
        };
        let slot = self.repeater.backlog.insert(Arc::new(Command {
            record: Arc::clone(&self.record),
            action,
            applied: Notify::new(),
        }));
        let repeater = Arc::clone(&self.repeater);
        self.runtime.spawn(repeater.confirm(slot, begin, self.deadline))
    }
}

impl<S: Store> Drop for Attempt<S> {
    fn drop(&mut self) {
        if let Some(action) = self.on_drop.take() {
            drop(self.spawn(action, None));
        }
    }
}

/// Moves the BEGIN of a dropped caller to a task. Only its reply shows whether there is a record to remove.
struct BeginGuard<'a, S: Store> {
    attempt: &'a mut Attempt<S>,
    begin: Option<BeginInFlight>,
}

impl<S: Store> Drop for BeginGuard<'_, S> {
    fn drop(&mut self) {
        self.attempt.deadline = Instant::now() + self.attempt.record.retention;
        if let Some(begin) = self.begin.take() {
            // A future that has panicked must not be polled again, so its reply counts as lost.
            let begin = (!std::thread::panicking()).then_some(begin);
            self.attempt.on_drop = None;
            self.attempt.spawn(Action::UndoBegin, begin);
        }
    }
}
