//! `walctl diff`.

use crate::support::model::random_log;
use crate::support::*;

#[test]
fn fixtures_compare_the_same_in_both_directions() {
    for (a, b, options, exit, lsn, reason) in [
        ("clean", "killed", "--exact", 0, 8576, None),
        ("clean", "torn", "--exact", 0, 8576, None),
        ("clean", "half-written", "--exact", 0, 8576, None),
        ("clean", "torn-completion", "", 0, 8492, None),
        ("two-snapshots", "begins-above-zero", "--exact", 0, 16321, None),
        ("clean", "torn-completion", "--exact", 7, 8492, Some("end")),
        ("clean", "two-snapshots", "", 7, 73, Some("record")),
        (
            "every-record",
            "begins-above-zero",
            "",
            7,
            8273,
            Some("no_common_range"),
        ),
        ("clean", "rot-in-the-middle", "", 4, 147, Some("damage")),
        ("clean", "rot-at-the-end", "", 4, 8492, Some("damage")),
        ("clean", "missing-segment", "", 5, 3148, Some("damage")),
        ("clean", "newer-format", "", 6, 5845, Some("damage")),
    ] {
        let sandbox = Sandbox::new(a);
        fixtures::copy(b, &sandbox.path("other"));
        for sides in ["data other", "other data"] {
            let found = sandbox.json(&format!("diff {sides} {options}"), exit);
            assert_eq!(found["equal"], exit == 0, "{a} {b}");
            assert_eq!(
                found[if exit == 0 { "to_lsn" } else { "first_lsn" }],
                lsn,
                "{a} {b}"
            );
            assert_eq!(found["reason"].as_str(), reason, "{a} {b}");
        }
    }
}

#[test]
fn frame_and_segment_boundaries_do_not_matter() {
    let records = [(1, 0, string(b"key", &[b'v'; 20_000])); 8];
    let (mut a, mut b) = (TestLog::new(0), TestLog::new(0));
    for (log, size) in [(&mut a, 1), (&mut b, 2)] {
        for group in records.chunks(size) {
            log.group(group);
        }
    }
    let sandbox = Sandbox::copy_of(&a);
    sandbox.install("other", &b);
    let _server = sandbox.lock("data");
    assert_eq!(
        sandbox.json("diff data other --exact", 0)["to_lsn"],
        a.end().get()
    );
}

#[test]
fn random_logs_differ_where_they_diverge() {
    for seed in 0..4 {
        let (mut a, b) = (random_log(seed, 20), random_log(seed, 30));
        let common = a.end().get();
        a.group(&[(1_000_000, 9, string(b"diverged", b""))]);
        let sandbox = Sandbox::copy_of(&a);
        sandbox.install("other", &b);
        assert_eq!(sandbox.json("diff data other", 7)["first_lsn"], common);
    }
}

#[test]
fn a_restored_log_differs_by_cluster_or_epoch() {
    for (options, reason) in [("", "cluster"), ("--same-deployment", "epoch")] {
        let sandbox = Sandbox::new("clean");
        sandbox.run(
            &format!("restore data --into new --to-lsn 147 --yes {options}"),
            0,
        );
        assert_eq!(sandbox.json("diff data new", 7)["reason"], reason);
    }
}

#[test]
fn the_longer_log_is_named_by_its_path() {
    let sandbox = Sandbox::copy_of(&random_log(0, 2));
    sandbox.install("other", &random_log(0, 5));
    for (line, exit) in [("diff data other", 0), ("diff other data --exact", 7)] {
        assert_contains(&stdout(&sandbox.run(line, exit)), "other continues");
    }
}
