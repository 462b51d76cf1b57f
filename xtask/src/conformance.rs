//! `cargo xtask conformance`: builds and runs the program `conformance` of `idem-conformance`.

use std::ffi::OsString;

use crate::binaries::{build, build_command};
use crate::failure::Failure;

/// The runner builds the servers and the Rust agent itself.
pub(crate) fn run(arguments: &[OsString]) -> Result<(), Failure> {
    // An example selects the features of the tests, so both share one build.
    let [runner] = build(
        &["--example", "rust-agent", "--features", "ci"],
        &[],
        ["conformance"],
    )?;
    let status = build_command(runner).args(arguments).status();
    match status.map_err(Failure::io("starting the conformance suite"))? {
        status if status.success() => Ok(()),
        status => Err(Failure::new(format!("the conformance suite failed: {status}"))),
    }
}
