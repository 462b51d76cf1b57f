//! The question before a change that can let an operation run twice.

use std::io::{self, IsTerminal, Write};

use crate::exit::{Error, Result};

/// Fails unless a person answers `question` with yes. A script has no terminal, and must pass `--yes`.
pub(crate) fn confirm(question: &str) -> Result<()> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err(Error::new(format!(
            "nothing was changed; add --yes to {question}"
        )));
    }
    write!(io::stderr(), "idemctl: {question}? [y/N] ").map_err(Error::context("writing the question"))?;
    let mut answer = String::new();
    io::stdin()
        .read_line(&mut answer)
        .map_err(Error::context("reading the answer"))?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Error::new("cancelled; nothing was changed")),
    }
}
