//! `cargo xtask linearizability`: builds and runs the program of `idem-linearizability`.

use std::ffi::OsString;

use crate::binaries::{build, build_command};
use crate::failure::Failure;

/// The runner builds the servers and the checker itself.
pub(crate) fn run(arguments: &[OsString]) -> Result<(), Failure> {
    // An example selects the features of the tests, so both share one build.
    let [runner] = build(&["--example", "xtask"], &[], ["linearizability"])?;
    let status = build_command(runner).args(arguments).status();
    match status.map_err(Failure::io("starting the linearizability check"))? {
        status if status.success() => Ok(()),
        status => Err(Failure::new(format!(
            "the linearizability check failed: {status}"
        ))),
    }
}
