//! Runs `walctl` and prints each command with its output.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use super::output::say;
use crate::failure::Failure;

/// The result of `walctl verify`.
#[derive(Clone, Debug)]
pub(super) struct Verdict {
    pub(super) word: String,
    pub(super) letter: String,
    /// Whether the server would start on this directory.
    pub(super) starts: bool,
}

/// Prints and returns the verdict for the data directory.
pub(super) fn verify(walctl: &Path, directory: &Path) -> Result<Verdict, Failure> {
    show(walctl, directory, &["verify", "data"])?;
    let output = run(walctl, directory, &["verify", "data", "--json"])?;
    let text = String::from_utf8_lossy(&output.stdout);
    let last: Value = text
        .lines()
        .last()
        .and_then(|line| serde_json::from_str(line).ok())
        .ok_or_else(|| Failure::new("walctl verify --json printed no verdict"))?;
    let field = |name: &str| last[name].as_str().unwrap_or_default().to_owned();
    Ok(Verdict {
        word: field("verdict"),
        letter: field("letter"),
        // Clean, torn tail or unproven tail. The server refuses all other verdicts.
        starts: output.status.code().is_some_and(|code| [0, 2, 3].contains(&code)),
    })
}

/// Prints the log records of a completed key. Fails unless there are at least two: BEGIN and COMPLETE.
pub(super) fn dump_key(walctl: &Path, directory: &Path, key: &str) -> Result<(), Failure> {
    let arguments = ["dump", "data", "--key", key, "--values"];
    let output = show(walctl, directory, &arguments)?;
    let lines = String::from_utf8_lossy(&output.stdout).lines().count();
    if output.status.success() && lines >= 2 {
        Ok(())
    } else {
        Err(Failure::new(format!(
            "the log has {lines} records for {key}, but 2 were acknowledged"
        )))
    }
}

/// Makes a data directory with the present state of `source`.
pub(super) fn restore(walctl: &Path, directory: &Path, source: &str, into: &str) -> Result<(), Failure> {
    let output = show(walctl, directory, &["restore", source, "--into", into])?;
    if output.status.success() {
        Ok(())
    } else {
        Err(Failure::new(format!(
            "walctl restore has failed: {}",
            output.status
        )))
    }
}

/// Merges the records that a flush has removed from `source` back into the server at `address`.
pub(super) fn undo_flush(
    walctl: &Path,
    directory: &Path,
    source: &str,
    address: &str,
) -> Result<(), Failure> {
    let flushes = show(walctl, directory, &["dump", source, "--opcode", "FlushAll"])?;
    let flushes = String::from_utf8_lossy(&flushes.stdout);
    let time = flushes
        .split_whitespace()
        .nth(1)
        .ok_or_else(|| Failure::new("the log has no flush"))?;
    let output = show(
        walctl,
        directory,
        &[
            "merge",
            source,
            "--to",
            address,
            "--undelete-since",
            time,
            "--yes",
        ],
    )?;
    if output.status.success() {
        Ok(())
    } else {
        Err(Failure::new(format!(
            "walctl merge has failed: {}",
            output.status
        )))
    }
}

fn show(walctl: &Path, directory: &Path, arguments: &[&str]) -> Result<Output, Failure> {
    say(&format!("$ walctl {}", arguments.join(" ")))?;
    let output = run(walctl, directory, arguments)?;
    say(String::from_utf8_lossy(&output.stdout).trim_end())?;
    Ok(output)
}

fn run(walctl: &Path, directory: &Path, arguments: &[&str]) -> Result<Output, Failure> {
    Command::new(walctl)
        .args(arguments)
        .current_dir(directory)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .map_err(Failure::io("starting walctl"))
}
