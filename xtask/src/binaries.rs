//! Builds the programs that a task needs. Their paths come from cargo's JSON output, so any target directory works.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::failure::Failure;

/// The root of the workspace in which `cargo xtask` was called. The compile-time path can be wrong when two checkouts
/// share a target directory.
pub(crate) fn workspace() -> PathBuf {
    let here = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&here)
        .parent()
        .expect("this crate is inside the workspace")
        .to_owned()
}

/// A command without the variables of `cargo run`. ring's build script watches them, so they would cause a rebuild.
pub(crate) fn build_command(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
    command
}

/// The cargo that runs this task, in the root folder.
pub(crate) fn cargo() -> Command {
    let program = std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
    let mut command = build_command(program);
    command.current_dir(workspace());
    command
}

/// Builds the executables `names` of `packages` with the cargo `flags`, and returns their paths. Without `packages`, cargo
/// selects the features of the whole workspace.
pub(crate) fn build<const N: usize>(
    flags: &[&str],
    packages: &[&str],
    names: [&str; N],
) -> Result<[PathBuf; N], Failure> {
    build_with(cargo(), flags, packages, names)
}

/// Like [`build`], with a `cargo` that has its own environment.
pub(crate) fn build_with<const N: usize>(
    mut cargo: Command,
    flags: &[&str],
    packages: &[&str],
    names: [&str; N],
) -> Result<[PathBuf; N], Failure> {
    let output = cargo
        .arg("build")
        .args(flags)
        .args(packages.iter().flat_map(|package| ["--package", package]))
        .args(names.iter().flat_map(|name| ["--bin", name]))
        .args(["--message-format", "json-render-diagnostics"])
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .map_err(Failure::io("starting cargo build"))?;
    if !output.status.success() {
        return Err(Failure::new(format!("cargo build failed: {}", output.status)));
    }
    let found = executables(&String::from_utf8_lossy(&output.stdout));
    if let Some(missing) = names.iter().find(|name| !found.contains_key(**name)) {
        return Err(Failure::new(format!("cargo build did not produce {missing}")));
    }
    Ok(names.map(|name| found[name].clone()))
}

/// Runs `command` in the root folder, and returns its output.
pub(crate) fn stdout_of(command: &mut Command) -> Result<String, Failure> {
    let program = command.get_program().display().to_string();
    let output = command.current_dir(workspace()).stderr(Stdio::inherit()).output();
    let output = output.map_err(Failure::io(format!("starting {program}")))?;
    if !output.status.success() {
        return Err(Failure::new(format!("{program} failed: {}", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs `script` in the root folder, with its output on the terminal.
pub(crate) fn run_script(
    script: impl AsRef<Path>,
    configure: impl FnOnce(&mut Command) -> &mut Command,
) -> Result<(), Failure> {
    let status = configure(build_command(workspace().join(&script)).current_dir(workspace())).status();
    let script = script.as_ref().display();
    let status = status.map_err(Failure::io(format!("starting {script}")))?;
    if status.success() {
        Ok(())
    } else {
        Err(Failure::new(format!("{script} failed: {status}")))
    }
}

/// The name and path of each executable in cargo's JSON messages.
fn executables(messages: &str) -> BTreeMap<String, PathBuf> {
    let objects = messages
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    objects
        .filter_map(|object| {
            let path = object["executable"].as_str()?;
            Some((object["target"]["name"].as_str()?.to_owned(), PathBuf::from(path)))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executables_are_found_among_other_messages() {
        let messages = concat!(
            r#"{"reason":"compiler-artifact","target":{"name":"idem_wal"},"executable":null}"#,
            "\n",
            r#"{"reason":"compiler-artifact","target":{"name":"idemd"},"executable":"/t/debug/idemd"}"#,
            "\nnot json\n",
            r#"{"reason":"build-finished","success":true}"#,
            "\n",
        );
        let found = executables(messages);
        assert_eq!(
            found.into_iter().collect::<Vec<_>>(),
            [("idemd".to_owned(), PathBuf::from("/t/debug/idemd"))]
        );
    }
}
