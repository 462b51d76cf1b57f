//! The steps of one attempt, and the failure that has ended it.
//!
//! Only a stored value is the same in the next attempt. Work that continued after a failed step could charge a second bank,
//! and its successor would then charge the first one too. Any step that ends without a value therefore ends the attempt.

use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::error::{ExecuteError, NotCompleted, SharedError};
use super::work_error::{StepError, WorkError};
use crate::error::Error;

type Reason = NotCompleted<(), SharedError>;

#[derive(Default)]
pub(super) struct Progress(Mutex<State>);

#[derive(Default)]
struct State {
    names: HashSet<String>,
    running: HashSet<String>,
    /// The first failure, with the name of its step.
    failure: Option<(String, Failure)>,
    /// Stays set when the end of the work takes the failure, because another task can still have the operation.
    has_failed: bool,
}

impl State {
    fn record(&mut self, name: &str, failure: Failure) {
        self.failure.get_or_insert((name.to_owned(), failure));
        self.has_failed = true;
    }
}

enum Failure {
    Error(Reason),
    /// The step has panicked, or its future was dropped.
    Interrupted,
}

/// A step that has begun. Dropping it before [`succeed`](Self::succeed) ends the attempt.
pub(super) struct RunningStep<'a> {
    progress: &'a Progress,
    name: &'a str,
}

impl Progress {
    pub(super) fn has_failed(&self) -> bool {
        self.state().has_failed
    }

    pub(super) fn start<'a>(&'a self, name: &'a str) -> Result<RunningStep<'a>, Error> {
        let mut state = self.state();
        if state.has_failed {
            return Err(Error::invalid("an earlier step has ended the attempt"));
        }
        if !state.names.insert(name.to_owned()) {
            return Err(Error::invalid(
                "the attempt has used this name before; give each effect its own name, and leave retries to the next attempt",
            ));
        }
        state.running.insert(name.to_owned());
        Ok(RunningStep { progress: self, name })
    }

    /// Ends the attempt, unless an earlier failure has ended it.
    pub(super) fn fail(&self, name: &str, reason: Reason) {
        self.state().record(name, Failure::Error(reason));
    }

    /// Combines the end of the work with the failures of its steps. Work that ignores one must not complete the operation.
    pub(super) fn finish<T>(&self, result: Result<T, WorkError>) -> Result<T, ExecuteError<T, SharedError>> {
        let mut state = self.state();
        let (name, reason) = match (state.failure.take(), state.running.iter().next()) {
            (Some((name, Failure::Error(reason))), _) => (name, reason),
            (Some((name, Failure::Interrupted)), _) => {
                let error = interruption(result.err());
                (name, NotCompleted::Failed(ExecuteError::Work(error)))
            }
            (None, Some(name)) if result.is_ok() => {
                let error = Error::invalid("the work has returned before this step; await its task");
                (name.clone(), NotCompleted::Failed(ExecuteError::Invalid(error)))
            }
            (None, _) => return result.map_err(WorkError::into_execute_error),
        };
        state.has_failed = true;
        Err(ExecuteError::Step {
            name,
            reason: Box::new(reason),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The work's own error, such as a timeout, usually says why it has dropped the step.
fn interruption(work_error: Option<WorkError>) -> SharedError {
    let text =
        "the step has panicked, or the work has dropped it; await each step, because it may take effect";
    let own_error = work_error
        .map(WorkError::into_inner)
        .filter(|error| !error.is::<StepError>());
    own_error.unwrap_or_else(|| WorkError::from(text).into_inner())
}

impl RunningStep<'_> {
    pub(super) fn succeed(self) {
        self.progress.state().running.remove(self.name);
    }
}

impl Drop for RunningStep<'_> {
    fn drop(&mut self) {
        let mut state = self.progress.state();
        if state.running.remove(self.name) {
            state.record(self.name, Failure::Interrupted);
        }
    }
}
