//! Runs the contract cases against any [`Target`].
//!
//! The cases are text files in `protocol/testdata/contract`; the README there describes the format. An in-process node
//! and the real server must pass the same cases.
//!
//! Cases for Redis commands are in `protocol/testdata/commands`. They also run against a real `redis-server`
//! ([`RedisTarget`]), unless their [`Scope`] excludes it.
//!
//! Each case starts with empty databases and runs in RESP2 and RESP3. A case waits for an expiry by polling. A target
//! with a simulated clock advances that clock instead of sleeping.

mod case;
mod pattern;
mod redis;
mod run;
mod server;
mod text;

pub use case::{Case, CaseFile, CaseStep, Scope, parse};
pub use pattern::Pattern;
pub use redis::RedisTarget;
pub use run::{Connection, Report, Target, run};

use std::path::{Path, PathBuf};

/// The contract cases, sorted by file name.
pub fn files() -> Vec<CaseFile> {
    files_in("contract")
}

/// The cases for Redis commands, sorted by file name.
pub fn command_files() -> Vec<CaseFile> {
    files_in("commands")
}

fn files_in(directory: &str) -> Vec<CaseFile> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../protocol/testdata")
        .join(directory);
    let mut paths: Vec<PathBuf> = std::fs::read_dir(directory)
        .expect("the cases are part of the repository")
        .map(|entry| entry.expect("a directory of the repository is readable").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "case"))
        .collect();
    paths.sort();
    paths
        .iter()
        .map(|path| {
            let text = std::fs::read_to_string(path).expect("cases are UTF-8 text");
            let name = path
                .file_name()
                .map(|name| name.to_string_lossy().into_owned())
                .unwrap_or_default();
            parse(&name, &text).unwrap_or_else(|error| panic!("{error}"))
        })
        .collect()
}
