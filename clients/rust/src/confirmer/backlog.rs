//! The unconfirmed commands, and their bounds.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::watch;

use super::command::Command;
use super::report::Reporter;
use crate::error::{Error, ErrorKind};

const OPERATIONS_MAX: usize = 1024;
const BYTES_MAX: usize = 64 * 1024 * 1024;

pub(super) struct Backlog {
    state: watch::Sender<State>,
    pub(super) reporter: Reporter,
}

#[derive(Default)]
struct State {
    by_key: HashMap<Arc<[u8]>, Vec<Arc<Command>>>,
    operations: usize,
    /// The operations whose last ABORT got `0`. Counting them would reject calls for 10 s after the store returns.
    answered: usize,
    /// The ABORTs that last found another deployment. After a restore they never end, so `empty` ignores them.
    stranded: usize,
    bytes: usize,
}

impl Backlog {
    pub(super) fn new(instrumented: bool) -> Backlog {
        Backlog {
            state: watch::Sender::default(),
            reporter: Reporter::new(instrumented),
        }
    }

    pub(super) fn operations(&self) -> usize {
        self.state.borrow().operations
    }

    pub(super) async fn empty(&self) {
        // Waiting fails only without a sender, and `self` has one.
        drop(
            self.state
                .subscribe()
                .wait_for(|state| state.operations == state.stranded)
                .await,
        );
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.state.borrow().by_key.contains_key(key)
    }

    /// Checks the bounds before a BEGIN, and returns the unconfirmed commands for `key`.
    pub(super) fn admit(&self, key: &[u8]) -> Result<Vec<Arc<Command>>, Error> {
        let state = self.state.borrow();
        if state.operations - state.answered >= OPERATIONS_MAX || state.bytes >= BYTES_MAX {
            let message = format!(
                "{} operations with {} bytes wait for the server; retry when it replies again",
                state.operations, state.bytes
            );
            return Err(Error::new(ErrorKind::Overloaded, message, false));
        }
        Ok(state.by_key.get(key).cloned().unwrap_or_default())
    }

    /// Ignores the bounds, because rejecting the command would leave its key pending.
    pub(super) fn insert(self: &Arc<Self>, command: Arc<Command>) -> Slot {
        self.state.send_modify(|state| {
            let commands = state.by_key.entry(Arc::clone(&command.record.key)).or_default();
            commands.push(Arc::clone(&command));
            state.operations += 1;
            state.bytes += command.bytes();
        });
        self.reporter.backlog_changed(1.0, command.bytes());
        Slot {
            backlog: Arc::clone(self),
            command,
            is_answered: false,
            is_stranded: false,
        }
    }
}

/// Removes its command from the backlog when dropped, also when the runtime shuts down.
pub(super) struct Slot {
    backlog: Arc<Backlog>,
    pub(super) command: Arc<Command>,
    is_answered: bool,
    is_stranded: bool,
}

impl Slot {
    pub(super) fn set_answered(&mut self, is_answered: bool) {
        self.backlog.state.send_modify(|state| {
            state.answered = state.answered + usize::from(is_answered) - usize::from(self.is_answered);
        });
        self.is_answered = is_answered;
    }

    pub(super) fn set_stranded(&mut self, is_stranded: bool) {
        self.backlog.state.send_modify(|state| {
            state.stranded = state.stranded + usize::from(is_stranded) - usize::from(self.is_stranded);
        });
        self.is_stranded = is_stranded;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.backlog.reporter.backlog_changed(-1.0, self.command.bytes());
        self.backlog.state.send_modify(|state| {
            let key = &self.command.record.key;
            if let Some(commands) = state.by_key.get_mut(key) {
                commands.retain(|command| !Arc::ptr_eq(command, &self.command));
                if commands.is_empty() {
                    state.by_key.remove(key);
                }
            }
            state.operations -= 1;
            state.answered -= usize::from(self.is_answered);
            state.stranded -= usize::from(self.is_stranded);
            state.bytes -= self.command.bytes();
        });
    }
}
