//! Keeps passwords out of usage errors. A user may paste a URL into any argument, and error output ends up in logs.

use clap::error::{ContextKind, ContextValue};

const HIDDEN: &str = "(not shown)";

/// `text` for an error message, unless it may have a password.
pub fn shown(text: &str) -> &str {
    let has_mark = ["://", "@", "?", "password="]
        .iter()
        .any(|mark| text.contains(mark));
    if has_mark { HIDDEN } else { text }
}

/// Applies [`shown`] to the words that clap quotes.
pub fn without_secrets(mut error: clap::Error) -> clap::Error {
    for kind in [
        ContextKind::InvalidArg,
        ContextKind::InvalidSubcommand,
        ContextKind::InvalidValue,
    ] {
        if error
            .get(kind)
            .is_some_and(|text| shown(&text.to_string()) == HIDDEN)
        {
            error.insert(kind, ContextValue::String(HIDDEN.to_owned()));
        }
    }
    error
}
