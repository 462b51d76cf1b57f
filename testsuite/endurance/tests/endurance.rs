//! A brief run must pass, and servers with a planted bug must fail the same run.

use std::time::Duration;

use idem_endurance::{Plan, Report, run};
use idem_harness::process::IdemdOptions;
use idem_harness::process::binaries::sabotaged_idemd;
use idem_harness::testdir::TestDir;

/// Runs `retentions` of four seconds, and gives the report to `check` while the directory still exists.
fn check_run(idemd: IdemdOptions, retentions: u32, check: impl FnOnce(Report)) {
    let dir = TestDir::in_memory("endurance", 1, 1 << 30);
    let plan = Plan {
        idemd,
        retention: Duration::from_secs(4),
        retentions,
        seed: dir.seed(),
    };
    let report = run(&plan, dir.path()).expect("the run reaches its end");
    println!("{report}");
    check(report);
}

fn with_bug(bug: &str) -> IdemdOptions {
    IdemdOptions::for_binary(sabotaged_idemd()).env("IDEM_SABOTAGE", bug)
}

/// The whole run is shorter than the warm-up of the processes, so it cannot judge their growth.
#[test]
#[ignore = "slow"]
fn a_brief_run_sees_every_kind_of_event_and_no_wrong_reply() {
    check_run(IdemdOptions::default(), 6, |report| {
        assert_eq!(report.violations.first(), None);
        assert_eq!(report.backup_damage, None);
        assert_eq!(report.gaps(), [""; 0]);
    });
}

#[test]
#[ignore = "slow"]
fn gate_a_planted_leak_fails_the_run_and_each_resource_is_named() {
    check_run(with_bug("leak"), 15, |report| {
        let failures = report.failures().join("\n");
        println!("{failures}");
        for resource in ["memory", "descriptors", "threads", "other files", "disk"] {
            assert!(failures.contains(&format!("the survivor leaks {resource}: ")));
        }
    });
}

#[test]
#[ignore = "slow"]
fn gate_a_second_grant_fails_the_run() {
    check_run(with_bug("file-removed-early"), 6, |report| {
        let failures = report.failures().join("\n");
        assert!(failures.contains("keys contradict the model"), "{failures}");
        // The log has the second grant too.
        assert!(failures.contains("for the backup"), "{failures}");
        let mut unexplained = report.violations.iter().filter_map(|text| text.lines().next());
        assert!(
            unexplained.any(|call| call.contains("-> [acquired")),
            "{failures}"
        );
    });
}
