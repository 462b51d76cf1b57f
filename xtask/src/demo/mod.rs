//! `cargo xtask demo`: shows the product in seven scenes, and checks every step.
//!
//! [`pair`] shows the promise on a primary and its replica: one record in both logs, a torn completion, and the recovery.
//! [`cluster`] continues with a failover of three nodes and a dead worker, and [`payment`] with a payment of three effects.
//! Each scene must fit on one screen. A failed check ends the demo with a one-line error and keeps the data directory.

mod client;
mod cluster;
mod output;
mod pair;
mod payment;
mod server;
mod walctl;

use std::path::PathBuf;
use std::time::Instant;

use tempfile::TempDir;

use crate::binaries;
use crate::failure::Failure;
use output::say;

/// Builds the binaries and runs the demo in a temporary directory.
pub(crate) fn run() -> Result<(), Failure> {
    let [idemd, walctl, idemctl] = programs()?;
    let worker = idemd.with_file_name("examples/payment");
    let directory =
        TempDir::with_prefix("idemd-demo-").map_err(Failure::io("creating a temporary directory"))?;
    // The servers get the relative paths that the demo prints.
    std::env::set_current_dir(directory.path()).map_err(Failure::io("entering the temporary directory"))?;
    let begun = Instant::now();
    say(&format!(
        "The commands below run in {}.",
        directory.path().display()
    ))?;
    match pair::show(&idemd, &walctl, directory.path())
        .and_then(|()| cluster::show(&idemd, &walctl, &idemctl, &worker, directory.path()))
    {
        Ok(()) => {
            let seconds = begun.elapsed().as_secs_f64();
            directory
                .close()
                .map_err(Failure::io("removing the temporary directory"))?;
            say(&format!(
                "\nAll checks passed in {seconds:.1} seconds. The temporary directory was removed."
            ))
        }
        Err(failure) => {
            let remaining = directory.keep();
            Err(Failure::new(format!(
                "the demo failed: {failure} (its files are in {})",
                remaining.display()
            )))
        }
    }
}

fn programs() -> Result<[PathBuf; 3], Failure> {
    say("Building idemd, walctl, idemctl and a worker.")?;
    // An example selects the features of the tests, so `cargo test --workspace` reuses this build.
    binaries::build(&["--example", "payment"], &[], ["idemd", "walctl", "idemctl"])
}
