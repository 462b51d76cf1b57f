//! `cargo xtask tidy`: checks the structure of the repository without compiling it.
//!
//! Each check is a function from the repository's files to findings. No check has a list of exceptions.

mod circles;
mod dependencies;
mod finding;
mod floors;
mod imports;
mod links;
mod repository;
mod source;

use crate::binaries::workspace;
use crate::failure::Failure;
use repository::Repository;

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
    for finding in &findings {
        println!("{finding}");
    }
    match findings.len() {
        0 => Ok(()),
        count => Err(Failure::new(format!("tidy failed; findings: {count}"))),
    }
}
