//! The commands that resolve one abandoned attempt, for `idemctl inspect` and for the console.
//!
//! They name the attempt's owner. The operator gets them before asking the provider, so the answer covers that attempt.

use std::fmt::{self, Display};

use serde::Serialize;

use crate::operation::{Operation, State, db_flag};
use crate::output::{key_word, time};

#[derive(Debug, Serialize)]
pub(crate) struct Choices {
    /// What to do before a command.
    advice: String,
    pub(crate) commands: Vec<Choice>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Choice {
    /// `completed`, `abort` or `postpone`.
    action: &'static str,
    condition: &'static str,
    /// A line for a POSIX shell. The operator replaces FILE, STATUS, TYPE and KEYS.
    command: String,
}

impl Choices {
    /// `None` unless the operation is abandoned. `arguments` has ADDR and the connection flags.
    pub(crate) fn of(operation: &Operation, arguments: &str) -> Option<Choices> {
        let is_abandoned = operation.state() == State::Abandoned;
        let hold_end = time(operation.record.hold_until_ms.filter(|_| is_abandoned)?);
        let key = key_word(&operation.key) + &db_flag(operation.db);
        let resolve = format!("idemctl resolve {arguments} {key}");
        let decide = format!("{resolve} --owner {}", key_word(&operation.record.owner));

        let mut complete = format!("{decide} --completed FILE");
        if operation.is_http() {
            complete += " --http-status STATUS --content-type TYPE";
        }
        if operation.marks().ring.is_some() {
            complete += " --encryption-key-file KEYS";
        }
        let mut commands = vec![
            Choice {
                action: "completed",
                condition: "If the work took effect",
                command: complete,
            },
            Choice {
                action: "abort",
                condition: match operation.may_be_forgotten_again() {
                    true => {
                        "If it did not, and the attempt can no longer act (the next retry may be abandoned once more)"
                    }
                    false => "If it did not, and the attempt can no longer act",
                },
                command: format!("{decide} --abort"),
            },
        ];
        commands.extend(operation.runs_again_at_ms().map(|_| Choice {
            action: "postpone",
            condition: "If you do not know yet",
            command: format!("{resolve} --postpone 1d"),
        }));
        let mut advice =
            format!("Ask the provider now, because an answer from before {hold_end} can miss this attempt.");
        if operation.is_http() && operation.derived_id(None).is_none() {
            advice +=
                " Ask by the derived id, for which `inspect --derive` needs the name that the handler uses.";
        }
        Some(Choices { advice, commands })
    }
}

impl Display for Choices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.advice)?;
        self.commands
            .iter()
            .try_for_each(|choice| write!(f, "\n{}:\n  $ {}", choice.condition, choice.command))
    }
}
