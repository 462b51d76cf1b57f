//! Runs a merge, and reads its report.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use idem_testsuite::nodes::{Node, text};
use idem_testsuite::process::{Daemon, binaries, program};
use idem_testsuite::wait::wait_until;
use idem_testsuite::walctl::{self, Output};

/// The exit code for operations that may have run twice.
pub(crate) const LISTED: i32 = 11;

/// The exit code for records that may still be missing.
pub(crate) const INCOMPLETE: i32 = 12;

/// Merges into the servers of `target`, whose test directory gets the list.
pub(crate) fn merge(source: &Path, target: &Node, flags: &str) -> Output {
    let arguments = arguments(target, flags);
    walctl::run(
        "merge",
        source,
        &Vec::from_iter(arguments.iter().map(String::as_str)),
    )
}

pub(super) fn start_merge(source: &Path, target: &Node, flags: &str) -> Daemon {
    Daemon::start(
        Command::new(binaries::walctl())
            .args(["merge", "--json"])
            .arg(source)
            .args(arguments(target, flags)),
    )
}

pub(super) fn arguments(target: &Node, flags: &str) -> Vec<String> {
    let line = format!(
        "--to {} --list-dir {} --yes {flags}",
        target.address,
        target.dir.path().display()
    );
    line.split_whitespace().map(str::to_owned).collect()
}

/// The flags with which any servers accept the data of `source`, which must be running, as that of a wrong volume.
pub(crate) fn consent(source: &Node) -> String {
    format!("--original --source-deployment {}", source.ask("DEPLOYMENT"))
}

/// Stops `source`, so that its merge can give an all-clear, and returns its [`consent`].
pub(crate) fn stop_with_consent(source: &Node) -> String {
    let flag = consent(source);
    source.stop();
    flag
}

#[track_caller]
pub(crate) fn assert_stored(report: &Output, code: i32, results: u64, pending: u64) {
    assert_eq!(report.code, code, "{report:?}");
    let stored = ["stored_results", "stored_pending"].map(|field| report.last()[field].as_u64());
    assert_eq!(stored, [Some(results), Some(pending)], "{report:?}");
}

/// The words for the reasons why records can still be missing. The exit code must agree with them.
#[track_caller]
pub(crate) fn reasons(report: &Output) -> Vec<&str> {
    let entries = report.last()["reasons"].as_array().unwrap().iter();
    let mut words = Vec::from_iter(entries.map(|entry| entry["reason"].as_str().unwrap()));
    words.dedup();
    assert_eq!(report.code == INCOMPLETE, !words.is_empty(), "{report:?}");
    words
}

/// The details and the next steps of all reasons.
pub(crate) fn explanation(report: &Output) -> String {
    report.last()["reasons"].to_string()
}

/// The keys that may have run twice. The printed report and the file must agree.
#[track_caller]
pub(crate) fn listed(report: &Output) -> BTreeSet<String> {
    let printed = Vec::from_iter(
        report
            .lines
            .iter()
            .filter(|line| line["source"].is_object())
            .cloned(),
    );
    let file = report.last()["list"]
        .as_str()
        .map_or(String::new(), |path| fs::read_to_string(path).unwrap());
    let saved: Vec<serde_json::Value> = file
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(printed, saved);
    saved
        .iter()
        .map(|entry| entry["key"].as_str().unwrap().to_owned())
        .collect()
}

/// Erases the result of `key` with `idemctl replace`.
#[track_caller]
pub(super) fn replace_result(node: &Node, key: &str) {
    let result = node.dir.path().join("result");
    fs::write(&result, "\"erased\"").unwrap();
    let mut command = Command::new(binaries::idemctl());
    command.args(["replace", &node.address.to_string(), key, "--yes", "--completed"]);
    assert_eq!(program::run(command.arg(&result), b"").code, Some(0));
}

/// The server's time in Unix milliseconds.
pub(crate) fn now_ms(node: &Node) -> u64 {
    let time = node.client().ask("TIME");
    let [seconds, microseconds] =
        [0, 1].map(|index| text(&time.as_items().unwrap()[index]).parse::<u64>().unwrap());
    seconds * 1000 + microseconds / 1000
}

/// The flag that undoes all later removals, and no earlier one.
pub(crate) fn undelete_from_now(node: &Node) -> String {
    let before = now_ms(node);
    wait_until("a millisecond has passed", || now_ms(node) > before);
    format!("--undelete-since {}", before + 1)
}

#[track_caller]
pub(crate) fn assert_valid_log(node: &Node) {
    let verdict = walctl::run("verify", &node.data, &["--deep"]);
    assert_eq!(verdict.code, 0, "{verdict:?}");
}

/// The records of the log that a merge could have written.
pub(super) fn writes(node: &Node) -> usize {
    let is_write = |line: &&serde_json::Value| line["name"] == "IdempotencyPut" || line["name"] == "Horizon";
    walctl::dump(&node.data, &[])
        .lines
        .iter()
        .filter(is_write)
        .count()
}

/// A running `walctl fetch` into `current`, as the packaged unit runs it.
pub(crate) struct Backup {
    pub(crate) folder: PathBuf,
    _fetch: Daemon,
}

impl Backup {
    pub(crate) fn start(nodes: &[Node], flags: &str) -> Backup {
        Backup::start_in(&nodes[0].dir.path().join("backup"), nodes, flags)
    }

    pub(crate) fn start_in(folder: &Path, nodes: &[Node], flags: &str) -> Backup {
        let folder = folder.to_owned();
        fs::create_dir_all(&folder).unwrap();
        let addresses = Vec::from_iter(nodes.iter().map(|node| node.address.to_string())).join(",");
        let mut command = Command::new(binaries::walctl());
        command
            .args(["fetch", &addresses, "--into"])
            .arg(folder.join("current"))
            .args(flags.split_whitespace());
        Backup {
            _fetch: Daemon::start(&mut command),
            folder,
        }
    }

    #[track_caller]
    pub(crate) fn catch_up(&self, primary: &Node) {
        let lsn = primary.number("wal_lsn");
        wait_until("the backup has the primary's log", || {
            let verdict = walctl::verify(&self.folder.join("current"));
            verdict
                .lines
                .last()
                .is_some_and(|verdict| verdict["end_lsn"].as_u64() >= Some(lsn))
        });
    }
}
