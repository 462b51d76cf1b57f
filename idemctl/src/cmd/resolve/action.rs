//! Applies one decision to one operation, and names the outcome.

use serde::Serialize;

use super::result;
use crate::description::describe;
use crate::exit::Result;
use crate::operation::{Name, Operation, State, db_flag};
use crate::output::{Output, duration, key_word, word};
use crate::primary::Primary;
use crate::steps::deadline_warning;

#[derive(Debug)]
pub(super) enum Action {
    Complete(Vec<u8>),
    Abort,
    Keep { ms: u64 },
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
    pub(super) fn resolved(outcome: &'static str) -> Outcome {
        Outcome {
            outcome,
            is_resolved: true,
            detail: None,
        }
    }

    pub(super) fn unresolved(outcome: &'static str, detail: impl Into<String>) -> Outcome {
        Outcome {
            outcome,
            is_resolved: false,
            detail: Some(detail.into()),
        }
    }

    pub(super) fn print(&self, db: u8, key: &[u8], out: Output) -> Result<()> {
        #[derive(Serialize)]
        struct Line<'a> {
            #[serde(flatten)]
            name: Name,
            #[serde(flatten)]
            outcome: &'a Outcome,
        }
        let detail = self
            .detail
            .as_ref()
            .map(|detail| format!("  ({detail})"))
            .unwrap_or_default();
        let text = format!("{:9}  {}{}{detail}", self.outcome, key_word(key), db_flag(db));
        out.print(
            &Line {
                name: Name::new(db, key),
                outcome: self,
            },
            text,
        )
    }
}

pub(super) async fn inspect(primary: &mut Primary, db: u8, key: &[u8]) -> Result<Option<Operation>> {
    primary
        .retry(async |session| session.inspect(db, key).await)
        .await
}

/// Each command is safe to repeat after a lost reply.
pub(super) async fn apply(
    primary: &mut Primary,
    operation: &Operation,
    action: &Action,
    encryption: Option<&idem_client::Encryption>,
    is_dry_run: bool,
) -> Result<Outcome> {
    let (db, key) = (operation.db, &operation.key[..]);
    let (command, done, planned) = match action {
        Action::Complete(result) => match result::encrypt(operation, result, encryption).await {
            Ok(stored) => (
                operation.as_owner("COMPLETE").arg(stored).clone(),
                "completed",
                "would-complete",
            ),
            Err(reason) => return Ok(Outcome::unresolved("unchanged", reason)),
        },
        Action::Abort => (operation.as_owner("ABORT"), "aborted", "would-abort"),
        Action::Keep { ms } => (
            operation.as_owner("EXTEND").arg(("TTL", *ms)).clone(),
            "kept",
            "would-keep",
        ),
    };
    if is_dry_run {
        return Ok(Outcome::resolved(planned));
    }
    if primary.query::<bool>(db, &command).await? && !matches!(action, Action::Keep { .. }) {
        return Ok(Outcome::resolved(done));
    }
    let now = inspect(primary, db, key).await?;
    Ok(match (now, action) {
        // The key is not free. Only after an abort is a new attempt what the operator has wanted.
        (Some(now), _) if now.record.owner != operation.record.owner => Outcome {
            is_resolved: matches!(action, Action::Abort) && now.state() != State::Abandoned,
            ..Outcome::unresolved(
                "replaced",
                format!("a newer attempt has the key, and is {}", word(now.state())),
            )
        },
        (Some(now), Action::Keep { .. }) if !now.is_completed() => Outcome {
            detail: Some(format!(
                "expires in {}{}",
                duration(now.ttl_ms()),
                deadline_warning(&now)
            )),
            ..Outcome::resolved(done)
        },
        // Each run encrypts to other bytes, so the server cannot recognize a repeat.
        (Some(_), Action::Complete(result))
            if encryption.is_some()
                && describe(primary, db, key, encryption).await?.result.as_ref() == Some(result) =>
        {
            Outcome::resolved(done)
        }
        (Some(_), _) => Outcome::unresolved(
            "unchanged",
            "another client has completed the operation; inspect its result",
        ),
        // An earlier copy of this ABORT may have removed the record.
        (None, Action::Abort) => Outcome::resolved(done),
        (None, _) => Outcome::unresolved(
            "missing",
            "the record has expired or was aborted, so the operation can run again",
        ),
    })
}
