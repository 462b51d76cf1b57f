//! The handling of options that all programs share: their files, replaced secrets, their errors, and `--generate`. Each program defines its own options.

#![forbid(unsafe_code)]

pub mod file;
mod generate;
mod secrets;
pub mod toml;
pub mod watch;

pub use generate::{GENERATE_WORDS, generate, short_help};
pub use secrets::{shown, without_secrets};

/// The exit code of every program for a wrong command line: `EX_USAGE` of `sysexits.h`. It has no other meaning, so a script can
/// tell its own mistake from an answer, such as a torn tail or a degraded deployment.
///
/// A command line is wrong if that shows without reading a file or asking a server. Flags that contradict each other count too.
pub const WRONG_FLAG: u8 = 64;

/// Prints an error of clap, and returns the exit code. clap also reports `--help` and `--version` as errors, which give 0.
pub fn print_flag_error(error: &clap::Error) -> u8 {
    // A closed pipe changes no exit code.
    let _ = error.print();
    if error.use_stderr() { WRONG_FLAG } else { 0 }
}
