//! The handling of options that all programs share: their files, replaced secrets, their errors, and `--generate`. Each program defines its own options.

#![forbid(unsafe_code)]

pub mod file;
mod generate;
mod secrets;
pub mod toml;
pub mod watch;

pub use generate::{GENERATE_WORDS, generate, short_help};
pub use secrets::{shown, without_secrets};
