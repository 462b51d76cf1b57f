//! `cargo xtask bench`: builds the release binaries and runs the program `bench` of `idem-bench`.

use std::ffi::OsString;
use std::io::Write;
use std::process::Command;

use crate::binaries::build;
use crate::failure::Failure;

/// A copy of `bench --help`, so that printing the help needs no release build. A test keeps the copy current.
const HELP: &str = include_str!("../../testsuite/bench/help.txt");

/// Builds the benchmark and runs it with `arguments`.
pub(crate) fn run(arguments: &[OsString]) -> Result<(), Failure> {
    if arguments.iter().any(|word| word == "--help" || word == "-h") {
        return std::io::stdout()
            .write_all(HELP.as_bytes())
            .map_err(Failure::io("printing the help"));
    }
    // Cargo unifies features per invocation. Building the benchmark separately keeps its features out of the server.
    let [idemd, walctl] = build(&["--release"], &["idem-server", "walctl"], ["idemd", "walctl"])?;
    let clients = ["idem-gateway", "idemctl"];
    build(&["--release"], &clients, clients)?;
    let [bench] = build(&["--release", "--features", "ci"], &["idem-bench"], ["bench"])?;
    let status = Command::new(bench)
        .args(arguments)
        .arg("--idemd")
        .arg(idemd)
        .arg("--walctl")
        .arg(walctl)
        .status()
        .map_err(Failure::io("starting the benchmark"))?;
    if status.success() {
        Ok(())
    } else {
        Err(Failure::new(format!("the benchmark failed: {status}")))
    }
}
