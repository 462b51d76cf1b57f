//! `cargo xtask ci packaging`: builds the artifacts of a release, and checks each one as its user would install it.
//!
//! The steps share only the files in `target/package`, so a run can resume at any step.
//!
//! Deliberately absent:
//!
//! * The oldest and newest versions of frameworks. They change without a commit of ours, so
//!   `.github/workflows/versions.yml` checks them every week.
//! * A second build with the same checksums. `.github/workflows/release.yml` checks that for the files that are published.

use std::process::Command;
use std::time::Instant;

use clap::ValueEnum;
use tempfile::TempDir;

use crate::binaries::{run_script, stdout_of};
use crate::failure::Failure;
use crate::package::{self, artifact};

const STATIC_ARCHIVE: &str = "-musl.tar.gz";

/// The steps in their order. The long checks come last, so that the others fail early.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Step {
    /// Run `cargo xtask package`.
    #[default]
    Build,
    /// Install the programs with pip, uvx and npx, without a compiler.
    Programs,
    /// Run the command and the health check of compose.yaml.
    Compose,
    /// Install each client package, and make a call with it.
    Clients,
    /// Compile for macOS and for Linux on arm64.
    Targets,
    /// Install the Debian package under systemd, and run the deployment guide.
    Systemd,
    /// Build the image, and run the chart's procedures on three kubelets.
    Chart,
}

/// Runs the step `first` and all later ones, until one fails.
pub(crate) fn run(first: Step) -> Result<(), Failure> {
    for &step in Step::value_variants().iter().filter(|step| **step >= first) {
        let name = format!("{step:?}").to_lowercase();
        eprintln!("== {name}");
        let begun = Instant::now();
        run_step(step).map_err(|failure| {
            Failure::new(format!(
                "{failure}; to resume, run `cargo xtask ci packaging --from {name}`"
            ))
        })?;
        let seconds = begun.elapsed().as_secs();
        eprintln!("== {name} passed in {}:{:02}", seconds / 60, seconds % 60);
    }
    Ok(())
}

fn run_step(step: Step) -> Result<(), Failure> {
    match step {
        Step::Build => package::run(&package::Options::default()),
        Step::Programs => run_script("packaging/check/no-compiler", |command| command.arg(package::OUT)),
        Step::Compose => {
            let programs = unpack_programs()?;
            run_script("packaging/check/compose", |command| command.arg(programs.path()))
        }
        Step::Clients => {
            let programs = unpack_programs()?;
            run_script("packaging/check/clients", |command| {
                command.arg(package::OUT).arg(programs.path().join("idemd"))
            })
        }
        Step::Targets => run_script("packaging/check/targets", |command| command),
        Step::Systemd => {
            let packages = [artifact(".deb")?, artifact(STATIC_ARCHIVE)?];
            run_script("packaging/check/run", |command| command.args(packages))
        }
        Step::Chart => {
            let programs = unpack_programs()?;
            run_script("packaging/check/kubelet.sh", |command| {
                command.arg("check").arg(programs.path())
            })
        }
    }
}

/// A temporary directory with the contents of the static archive.
fn unpack_programs() -> Result<TempDir, Failure> {
    let directory = TempDir::new().map_err(Failure::io("creating a temporary directory"))?;
    stdout_of(
        Command::new("tar")
            .args(["--strip-components=1", "-xf"])
            .arg(artifact(STATIC_ARCHIVE)?)
            .arg("-C")
            .arg(directory.path()),
    )?;
    Ok(directory)
}
