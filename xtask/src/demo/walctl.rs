//! Runs `walctl` and prints each command with its output.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use super::output::say;
use crate::failure::Failure;

/// The program, and the folder in which it runs.
pub(super) struct Walctl<'a> {
    pub(super) binary: &'a Path,
    pub(super) root: &'a Path,
}

impl Walctl<'_> {
    /// Prints the command and its output, and returns that output. Fails unless the command exits with `code`.
    pub(super) fn show(&self, arguments: &str, code: i32) -> Result<String, Failure> {
        // walctl's notes on stderr must follow the command.
        say(&format!("$ walctl {arguments}"))?;
        let output = self.run(arguments)?;
        let text = String::from_utf8_lossy(&output.stdout).trim_end().to_owned();
        say(&text)?;
        if output.status.code() == Some(code) {
            return Ok(text);
        }
        Err(Failure::new(format!(
            "walctl {arguments} should exit with {code}, but has ended with {}",
            output.status
        )))
    }

    /// Returns the last line of the command's JSON output, and prints nothing.
    pub(super) fn json(&self, arguments: &str) -> Result<Value, Failure> {
        let output = self.run(&format!("{arguments} --json"))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let last = text
            .lines()
            .last()
            .and_then(|line| serde_json::from_str(line).ok());
        last.ok_or_else(|| Failure::new(format!("walctl {arguments} has printed no JSON")))
    }

    fn run(&self, arguments: &str) -> Result<Output, Failure> {
        Command::new(self.binary)
            .args(arguments.split(' '))
            .current_dir(self.root)
            .stdin(Stdio::null())
            .stderr(Stdio::inherit())
            .output()
            .map_err(Failure::io("starting walctl"))
    }
}
