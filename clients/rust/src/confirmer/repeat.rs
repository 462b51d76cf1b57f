//! The background task that repeats a command.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, sleep_until};

use super::backlog::{Backlog, Slot};
use super::command::{Action, Command, Record};
use super::outage::Outage;
use super::report::count_outcome;
use crate::error::{Error, ErrorKind};
use crate::outcome::Begin;
use crate::store::Store;

const BACKOFF_MIN: Duration = Duration::from_millis(25);
/// Short, because other processes get `pending` until the first repeat after an outage.
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// ABORT is repeated 1, 3 and 10 s after its first reply.
const LATE_BEGIN_PAUSES: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(7),
];

pub(super) type BeginInFlight = BoxFuture<'static, Result<Begin, Error>>;

/// The state that a confirmer shares with its attempts and tasks.
pub(super) struct Repeater<S> {
    pub(super) store: S,
    pub(super) confirm_for: Duration,
    pub(super) backlog: Arc<Backlog>,
    pub(super) outage: Outage,
}

impl<S: Store> Repeater<S> {
    pub(super) async fn send(&self, record: &Record, action: &Action) -> Result<bool, Error> {
        let (key, fingerprint, owner) = (&record.key, &record.fingerprint, &record.owner);
        let reply = match action {
            Action::Complete(result) => self.store.complete(key, fingerprint, owner, result).await,
            _ if record.is_takeover => Ok(false),
            _ => self.store.abort(key, fingerprint, owner).await,
        };
        match (&reply, action) {
            (Ok(true), Action::AbortFailedWork) => count_outcome("aborted"),
            (Ok(_), _) => {}
            (Err(error), _) => self.backlog.reporter.failed(action, error),
        }
        reply
    }

    /// Sends a command without waiting for its task, which may be sleeping or using a dead connection.
    pub(super) async fn send_early(&self, command: &Command) -> Result<(), Error> {
        if self.send(&command.record, &command.action).await? && !matches!(command.action, Action::UndoBegins)
        {
            command.applied.notify_one();
        }
        Ok(())
    }

    /// Returns the final reply, or `None` at `deadline`. `begin` is the BEGIN of a dropped caller.
    pub(super) async fn confirm(
        self: Arc<Self>,
        mut slot: Slot,
        begin: Option<BeginInFlight>,
        deadline: Instant,
    ) -> Option<Result<bool, Error>> {
        let command = Arc::clone(&slot.command);
        let reply = tokio::select! {
            biased;
            () = command.applied.notified() => Some(Ok(true)),
            reply = self.until_final(&mut slot, begin) => Some(reply),
            () = sleep_until(deadline) => None,
        };
        self.backlog.reporter.confirmed(&command, reply.as_ref());
        reply
    }

    async fn until_final(&self, slot: &mut Slot, begin: Option<BeginInFlight>) -> Result<bool, Error> {
        let has_copies = matches!(slot.command.action, Action::UndoBegins);
        let may_begin_later = match begin {
            None => matches!(slot.command.action, Action::UndoBegin),
            Some(begin) => match begin.await {
                Err(error) if error.may_have_run() => true,
                Ok(Begin::Acquired { .. }) => false,
                _ if has_copies => true,
                _ => return Ok(false),
            },
        };
        let mut has_removed = false;
        if may_begin_later || has_copies {
            for pause in LATE_BEGIN_PAUSES {
                has_removed |= self.until_reply(slot).await?;
                if has_removed && !has_copies {
                    return Ok(true);
                }
                slot.set_answered(true);
                sleep(pause).await;
            }
        }
        Ok(self.until_reply(slot).await? || has_removed)
    }

    async fn until_reply(&self, slot: &mut Slot) -> Result<bool, Error> {
        let mut backoff = BACKOFF_MIN;
        loop {
            let reply = self.send(&slot.command.record, &slot.command.action).await;
            let is_foreign = reply
                .as_ref()
                .is_err_and(|error| error.kind() == ErrorKind::OtherDeployment);
            slot.set_stranded(is_foreign && !matches!(slot.command.action, Action::Complete(_)));
            match reply {
                Err(error) if error.is_unanswered() => slot.set_answered(false),
                reply => return reply,
            }
            sleep(backoff).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }
}
