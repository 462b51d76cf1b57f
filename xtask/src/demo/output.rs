//! The demo's output on stdout.

use std::io::Write;

use crate::failure::Failure;

/// Prints the heading of a step.
pub(super) fn title(text: &str) -> Result<(), Failure> {
    say(&format!("\n── {text}"))
}

/// Prints a line. Unlike `println!`, returns an error when stdout is closed.
pub(super) fn say(text: &str) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    writeln!(stdout, "{text}")
        .and_then(|()| stdout.flush())
        .map_err(Failure::io("writing to stdout"))
}
