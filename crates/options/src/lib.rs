//! The handling of options that all programs share: their files, and `--generate`. Each program defines its own options.

#![forbid(unsafe_code)]

pub mod file;
mod generate;
pub mod toml;

pub use generate::{GENERATE_WORDS, generate};
