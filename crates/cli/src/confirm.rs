//! The question before a change that can lose records, or let an operation run twice.

use std::fmt;
use std::io::{self, IsTerminal, Write};

/// Why a change has no confirmation.
#[derive(Debug)]
pub enum Unconfirmed {
    /// A script has no terminal, and must pass `--yes`. This holds the question.
    NoTerminal(String),
    /// The answer was not yes.
    Cancelled,
    /// The terminal has failed.
    Io(io::Error),
}

impl fmt::Display for Unconfirmed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unconfirmed::NoTerminal(question) => write!(f, "nothing was changed; add --yes to {question}"),
            Unconfirmed::Cancelled => f.write_str("cancelled; nothing was changed"),
            Unconfirmed::Io(error) => write!(f, "asking for confirmation: {error}"),
        }
    }
}

/// Fails unless a person answers yes. `question` is a phrase that can follow "to", such as "accept this loss".
pub fn confirm(program: &str, question: &str) -> Result<(), Unconfirmed> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err(Unconfirmed::NoTerminal(question.to_owned()));
    }
    write!(io::stderr(), "{program}: {question}? [y/N] ").map_err(Unconfirmed::Io)?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(Unconfirmed::Io)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Unconfirmed::Cancelled),
    }
}
