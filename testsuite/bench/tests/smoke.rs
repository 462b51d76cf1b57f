//! Runs the parts of the benchmark with `--quick`. No test here asserts a speed.
//!
//! The part `replicated-latency` is left out, because it only combines the set-ups of one part with the load of another.

use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use idem_harness::process::{binaries, program};
use idem_harness::testdir::TestDir;

/// Runs one part. Its CSV file must have results of that many `subjects`, and its report that many `rows` with figures.
fn check(part: &str, subjects: usize, rows: usize) {
    let (data, out) = (TestDir::in_memory("bench", 1, 4 << 30), TestDir::new("report", 1));
    // `.ci/run` installs a Redis there if that of the system is too old for the benchmark.
    let new_redis = binaries::target_directory().join("new-redis/bin");
    let path = env::var_os("PATH").expect("PATH is set");
    let path = env::join_paths(std::iter::once(new_redis).chain(env::split_paths(&path)))
        .expect("no folder has a colon");
    let mut bench = Command::new(env!("CARGO_BIN_EXE_bench"));
    bench
        .env("PATH", path)
        .args(["--quick", "--only", part])
        .arg("--dir")
        .arg(data.path())
        .arg("--idemd")
        .arg(binaries::idemd())
        .arg("--out")
        .arg(out.path());
    let output = program::run_for(&mut bench, b"", Duration::from_secs(20 * 60));
    assert_eq!(output.code, Some(0), "{}", output.stderr);

    let read = |extension| {
        fs::read_to_string(out.path().join(part).with_extension(extension))
            .expect("the part has written this file")
    };
    let (report, csv) = (read("md"), read("csv"));
    assert_eq!(report.trim_end(), output.stdout.trim_end());
    let has_figures =
        |line: &&str| line.starts_with('|') && (line.contains('–') || line.contains("needs root"));
    assert_eq!(report.lines().filter(has_figures).count(), rows, "{report}");
    // The round follows the subject.
    let mut names = Vec::from_iter(
        csv.lines()
            .skip(1)
            .map(|line| line.split_once(",1,").expect("the only round is 1").0),
    );
    names.dedup();
    assert_eq!(
        names.len() + report.matches("needs root").count(),
        subjects,
        "{csv}"
    );
    assert_eq!(
        fs::read_dir(data.path()).expect("the directory exists").count(),
        0,
        "the benchmark left files"
    );
}

#[test]
#[ignore = "needs Redis 8.4 and PostgreSQL"]
fn the_parts_with_rivals_report_every_set_up_and_leave_no_data() {
    check("commands", 6, 12 + 24);
    check("single", 4, 2 * 4);
    check("replicated", 6, 2 * 6);
    check("latency", 9, 9);
    check("store", 3, 3);
}

#[test]
#[ignore = "needs root for the faults of disk and network"]
fn the_part_failover_reports_every_event_and_leaves_no_data() {
    check("failover", 11, 11);
}
