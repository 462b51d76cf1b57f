//! `cargo xtask tidy`: checks the structure of the repository without compiling it.
//!
//! Each check is a function from the repository's files to findings. No check has a list of exceptions.

mod circles;
mod copies;
mod dependencies;
mod finding;
mod floors;
mod imports;
mod links;
mod repository;
mod source;

use std::fs;
use std::process::Command;

use crate::binaries::{stdout_of, workspace};
use crate::failure::Failure;
pub(crate) use links::{follow, parse};
pub(crate) use repository::Repository;

/// Prints one line per finding, and fails if there is any.
pub(crate) fn run() -> Result<(), Failure> {
    let repository = Repository::read(&workspace())?;
    let mut findings = Vec::new();
    for member in repository.members()? {
        let imports = imports::Imports::of_crate(&repository, &member)?;
        findings.extend(circles::check(&imports));
        if member == floors::CRATE {
            findings.extend(floors::check(&repository, &imports));
        }
    }
    findings.extend(links::check(&repository));
    findings.extend(dependencies::check(&repository)?);
    findings.extend(dependencies::check_direction(&repository)?);
    findings.extend(copies::check(&repository)?);
    report(&findings)
}

/// Runs only the check of the version and the published names.
pub(crate) fn check_copies() -> Result<(), Failure> {
    report(&copies::check(&Repository::read(&workspace())?)?)
}

/// Copies the version and the published names from Cargo.toml into the other files.
pub(crate) fn fix() -> Result<(), Failure> {
    let repository = Repository::read(&workspace())?;
    let originals = copies::Originals::read(&repository)?;
    let mut go_files = Vec::new();
    for (file, text) in repository.files("") {
        let wanted = originals.apply(file, text);
        if wanted != text {
            fs::write(workspace().join(file), wanted).map_err(Failure::io(file))?;
            go_files.extend(file.ends_with(".go").then_some(file));
        }
    }
    if !go_files.is_empty() {
        // Another path can change the order of the imports.
        stdout_of(Command::new("gofmt").arg("-w").args(go_files))?;
    }
    Ok(())
}

fn report(findings: &[finding::Finding]) -> Result<(), Failure> {
    for finding in findings {
        println!("{finding}");
    }
    match findings.len() {
        0 => Ok(()),
        count => Err(Failure::new(format!("tidy failed; findings: {count}"))),
    }
}
