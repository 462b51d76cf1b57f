//! Runs every part of the benchmark with a few hundred operations. No test here asserts a speed.

use std::process::{Command, Stdio};

use idem_harness::process::binaries;
use idem_harness::require;
use idem_harness::testdir::TestDir;

/// Runs the selected parts, and returns the report and the progress.
fn quick_run(only: &str) -> (String, String) {
    let directory = TestDir::new("bench", 0);
    let output = Command::new(env!("CARGO_BIN_EXE_bench"))
        .args(["--quick", "--only", only])
        .arg("--dir")
        .arg(directory.path())
        .arg("--idemd")
        .arg(binaries::idemd())
        .arg("--walctl")
        .arg(binaries::walctl())
        .output()
        .expect("the benchmark starts");
    let (report, stderr) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    assert!(output.status.success(), "{stderr}");
    let left: Vec<_> = std::fs::read_dir(directory.path())
        .expect("the directory exists")
        .collect();
    assert!(left.is_empty(), "the benchmark left {left:?}");
    (report.into_owned(), stderr.into_owned())
}

#[test]
fn every_part_of_the_comparison_runs_on_both_servers() {
    require::program("redis-server");
    let (report, _) = quick_run("");
    for part in [
        "### Rates",
        "### Latencies",
        "### CPU and log",
        "### One client",
        "### 300 pending records",
        "### Snapshots while serving",
        "### Replication",
        "a half-open link",
        "a full replica disk",
        "### Cluster",
        "### Shards",
        "### Gateway",
        "Quick run",
    ] {
        assert!(report.contains(part), "no `{part}` in\n{report}");
    }
    // A quick run is too short to compare with the targets.
    assert!(!report.contains("### Targets"), "{report}");
}

#[test]
fn the_part_capacity_runs_beside_postgresql() {
    let (report, progress) = quick_run("capacity");
    assert!(report.contains("a new replica copies and starts"), "{report}");
    assert!(!progress.contains("not measured: unshare"), "{progress}");
    assert!(report.contains("beside postgres (PostgreSQL)"), "{progress}");
}

#[test]
fn the_part_replicated_runs_beside_postgresql() {
    let (report, progress) = quick_run("replicated");
    assert!(report.contains("| idemd, cluster of three"), "{report}");
    assert!(report.contains("| PostgreSQL, ANY 1"), "{report}{progress}");
}

/// `cargo xtask bench --help` prints the saved text, because building the benchmark takes minutes.
#[test]
fn the_saved_help_text_is_current() {
    let output = Command::new(env!("CARGO_BIN_EXE_bench"))
        .arg("--help")
        // The width of a terminal must not matter.
        .env_remove("COLUMNS")
        .stdin(Stdio::null())
        .output()
        .expect("the benchmark starts");
    let help = String::from_utf8_lossy(&output.stdout);
    let saved = include_str!("../help.txt");
    assert!(help == saved, "testsuite/bench/help.txt has to be:\n{help}");
}

#[test]
fn the_part_abandoned_runs() {
    let (report, _) = quick_run("abandoned");
    assert!(report.contains("### Finding abandoned operations"), "{report}");
}

#[test]
fn the_part_arrivals_runs() {
    let (report, progress) = quick_run("arrivals");
    assert!(report.contains("| idemd "), "{report}");
    assert!(report.contains("| PostgreSQL "), "{report}{progress}");
}

#[test]
fn the_part_merge_runs() {
    let (report, _) = quick_run("merge");
    assert!(report.contains("peak memory with 300 results"), "{report}");
}

#[test]
fn the_part_shared_runs() {
    let (report, _) = quick_run("shared");
    assert!(
        report.contains("### Old results over a shared connection"),
        "{report}"
    );
}

#[test]
fn the_part_libraries_runs() {
    let (report, _) = quick_run("libraries");
    assert!(report.contains("| Go") && report.contains("| Java"), "{report}");
}

#[test]
fn a_quick_run_rejects_strict() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench"));
    let output = command
        .args(["--quick", "--strict"])
        .output()
        .expect("the benchmark starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && stderr.contains("--strict"),
        "{stderr}"
    );
}
