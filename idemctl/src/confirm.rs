//! The question before a change that can let an operation run twice.

use crate::exit::{Error, Result};

/// Fails unless a person answers `question` with yes. A script has no terminal, and must pass `--yes`.
pub(crate) fn confirm(question: &str) -> Result<()> {
    idem_cli::confirm("idemctl", question).map_err(|refusal| Error::new(refusal.to_string()))
}
