//! `cargo xtask bench`: builds idemd and the program `bench` of `idem-bench`, and runs that program.

use std::ffi::OsString;
use std::process::Command;

use crate::binaries::build;
use crate::failure::Failure;
use crate::release;

/// Builds the benchmark and runs it with `arguments`. The benchmark finds idemd next to itself.
pub(crate) fn run(arguments: &[OsString]) -> Result<(), Failure> {
    let [bench] = if arguments.iter().any(|word| word == "--help" || word == "-h") {
        // The help needs no release build. With the example, the program shares this task's dependencies.
        build(&["--example", "xtask"], &[], ["bench"])?
    } else {
        // Cargo unifies features per invocation. Building the benchmark separately keeps its features out of the server.
        release::build(&["--release"], &["idem-server"], ["idemd"])?;
        // The load generator shares the cores with the servers, so it is optimized too.
        release::build(&["--release"], &["idem-bench"], ["bench"])?
    };
    let status = Command::new(bench)
        .args(arguments)
        .status()
        .map_err(Failure::io("starting the benchmark"))?;
    if status.success() {
        Ok(())
    } else {
        Err(Failure::new(format!("the benchmark failed: {status}")))
    }
}
