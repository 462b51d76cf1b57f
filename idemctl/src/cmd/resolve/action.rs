//! Applies one decision to one operation, and names the outcome.

use idem_client::Encryption;
use idem_client::redis::Cmd;
use idem_tool_client::primary::Primary;
use serde::Serialize;

use crate::description::describe;
use crate::exit::Result;
use crate::operation::{Name, Operation, State, db_flag};
use crate::output::{Output, duration, key_word, to_json, word};
use crate::result;

const REPLACED: &str = "replaced";

#[derive(Debug)]
pub(super) enum Action {
    Complete(Vec<u8>),
    Abort,
    Postpone { ms: u64 },
}

/// An action, or the reason why the operation stays pending.
pub(super) type Decision = std::result::Result<Action, String>;

impl Action {
    /// `--postpone` cannot change an operation that was begun with KEEP.
    pub(super) fn changes(&self, operation: &Operation) -> bool {
        !matches!(self, Action::Postpone { .. }) || operation.runs_again_at_ms().is_some()
    }

    pub(super) fn result_bytes(&self) -> usize {
        match self {
            Action::Complete(result) => result.len(),
            Action::Abort | Action::Postpone { .. } => 0,
        }
    }
}

/// What has become of one operation.
#[derive(Debug, Serialize)]
pub(super) struct Outcome {
    /// One word.
    pub(super) outcome: &'static str,
    /// Whether the command has done what was asked. It decides the exit code.
    #[serde(skip)]
    pub(super) is_resolved: bool,
    detail: Option<String>,
}

impl Outcome {
    fn resolved(outcome: &'static str, detail: Option<&str>) -> Outcome {
        Outcome {
            outcome,
            is_resolved: true,
            detail: detail.map(String::from),
        }
    }

    /// The outcome of an action that has taken effect.
    pub(super) fn accepted(operation: &Operation, action: &Action) -> Outcome {
        match action {
            Action::Complete(_) => Outcome::resolved("completed", None),
            Action::Abort => Outcome::resolved("aborted", remaining_doubt(operation)),
            Action::Postpone { .. } => Outcome::resolved("postponed", None),
        }
    }

    pub(super) fn unresolved(outcome: &'static str, detail: impl Into<String>) -> Outcome {
        Outcome {
            outcome,
            is_resolved: false,
            detail: Some(detail.into()),
        }
    }

    /// The detail names neither the new owner nor a command, because the old answer must not be applied to the new attempt.
    pub(super) fn replaced(now: &Operation) -> Outcome {
        let detail = format!(
            "another attempt has the key, and is {}; the provider's answer is outdated, so inspect the key again, and then ask again",
            word(now.state())
        );
        Outcome::unresolved(REPLACED, detail)
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.outcome == REPLACED
    }

    pub(super) fn line(&self, db: u8, key: &[u8], out: Output) -> String {
        #[derive(Serialize)]
        struct Line<'a> {
            #[serde(flatten)]
            name: Name,
            #[serde(flatten)]
            outcome: &'a Outcome,
        }
        if out.is_json {
            let name = Name::new(db, key);
            return to_json(&Line { name, outcome: self });
        }
        let detail = self
            .detail
            .as_ref()
            .map(|detail| format!("  ({detail})"))
            .unwrap_or_default();
        format!("{:9}  {}{}{detail}", self.outcome, key_word(key), db_flag(db))
    }
}

/// The reason why the retry after an abort may not run.
fn remaining_doubt(operation: &Operation) -> Option<&'static str> {
    if operation.is_forgotten() && operation.state() == State::Pending {
        Some(
            "its hold had not ended, so the lost worker may still run, and the next retry may be abandoned again",
        )
    } else if operation.may_be_forgotten_again() {
        Some("it is from before the horizon, so the next retry may be abandoned once more")
    } else {
        None
    }
}

/// The outcome of `--postpone` with `wanted_ms` for an operation that was begun with KEEP.
fn not_postponed(operation: &Operation, wanted_ms: u64) -> Outcome {
    let not_needed = |detail: &str| Outcome::resolved("not-needed", Some(detail));
    if operation.is_forgotten() {
        return not_needed("once this record expires, the next retry is abandoned again");
    }
    if operation.is_kept() {
        return not_needed("it was begun with KEEP, so it stays until it is resolved");
    }
    let left_ms = operation.ttl_ms();
    let detail = format!(
        "it expires in {}, and only a retry postpones that",
        duration(left_ms)
    );
    match left_ms >= wanted_ms {
        true => not_needed(&detail),
        false => Outcome::unresolved("unchanged", detail),
    }
}

pub(super) enum Prepared {
    /// The command is safe to repeat after a lost reply.
    Send(Cmd),
    /// No command is needed or possible.
    Finished(Outcome),
}

pub(super) async fn prepare(
    operation: &Operation,
    action: &Action,
    encryption: Option<&Encryption>,
    is_dry_run: bool,
) -> Prepared {
    if let Action::Postpone { ms } = action
        && !action.changes(operation)
    {
        return Prepared::Finished(not_postponed(operation, *ms));
    }
    let (command, planned) = match action {
        Action::Complete(result) => match result::encrypt(operation.attempt(), result, encryption).await {
            Ok(stored) => (
                operation.as_owner("COMPLETE").arg(stored).clone(),
                "would-complete",
            ),
            Err(reason) => return Prepared::Finished(Outcome::unresolved("unchanged", reason)),
        },
        Action::Abort => (operation.as_owner("ABORT"), "would-abort"),
        Action::Postpone { ms } => (
            operation.as_owner("EXTEND").arg(("TTL", *ms)).clone(),
            "would-postpone",
        ),
    };
    if !is_dry_run {
        return Prepared::Send(command);
    }
    Prepared::Finished(Outcome {
        outcome: planned,
        ..Outcome::accepted(operation, action)
    })
}

pub(super) async fn inspect(primary: &mut Primary, db: u8, key: &[u8]) -> Result<Option<Operation>> {
    primary
        .retry(async |session| Operation::inspect(session, db, key).await)
        .await
}

pub(super) async fn apply(
    primary: &mut Primary,
    operation: &Operation,
    action: &Action,
    encryption: Option<&Encryption>,
    is_dry_run: bool,
) -> Result<Outcome> {
    let (db, key) = (operation.db, &operation.key[..]);
    let command = match prepare(operation, action, encryption, is_dry_run).await {
        Prepared::Send(command) => command,
        Prepared::Finished(outcome) => return Ok(outcome),
    };
    let accepted = Outcome::accepted(operation, action);
    let is_accepted: bool = primary.query(db, &command).await?;
    if is_accepted && !matches!(action, Action::Postpone { .. }) {
        return Ok(accepted);
    }
    let now = inspect(primary, db, key).await?;
    Ok(match (now, action) {
        // The key is not free. Only after an abort is a new attempt what the operator has wanted.
        (Some(now), _) if now.record.owner != operation.record.owner => Outcome {
            is_resolved: matches!(action, Action::Abort) && now.state() != State::Abandoned,
            ..Outcome::replaced(&now)
        },
        (Some(now), Action::Postpone { .. }) if !now.is_completed() => Outcome {
            detail: Some(format!("expires in {}", duration(now.ttl_ms()))),
            ..accepted
        },
        // Each run encrypts to other bytes, so the server cannot recognize a repeat.
        (Some(_), Action::Complete(result))
            if encryption.is_some()
                && describe(primary, db, key, encryption).await?.result.as_ref() == Some(result) =>
        {
            accepted
        }
        (Some(_), _) => Outcome::unresolved(
            "unchanged",
            "another client has completed the operation; inspect its result",
        ),
        // An earlier copy of this ABORT may have removed the record.
        (None, Action::Abort) => accepted,
        (None, _) => Outcome::unresolved(
            "missing",
            "the record has expired or was aborted, so the operation can run again",
        ),
    })
}
