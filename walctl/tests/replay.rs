//! `walctl replay`, and the state builder behind it.

use idem_engine::Keyspace;
use idem_engine::digest::digest;
use idem_protocol::UnixMs;
use idem_protocol::wal::Record;
use serde_json::json;

use crate::support::model::{Model, random_log, records};
use crate::support::*;

#[test]
fn every_lsn_and_time_of_a_random_log_matches_the_model() {
    for seed in seeds(2) {
        let log = random_log(seed, 30);
        let sandbox = Sandbox::copy_of(&log);
        let all = records(log.path());
        let mut model = Model::default();
        for (index, record) in all.iter().enumerate() {
            model.apply(&record.raw());
            let expected = json!({
                "lsn": record.end.get(), "time_ms": record.time.get(),
                "keys": model.live().count(), "digest": model.digest(),
            });
            let mut points = vec![format!("--to-lsn {}", record.end)];
            match all.get(index + 1) {
                Some(next) if next.time == record.time => {}
                Some(next) => points.push(format!("--to-time {}", next.time.get() - 1)),
                None => points.extend([String::new(), format!("--to-time {}", record.time)]),
            }
            for point in points {
                assert_eq!(
                    sandbox.json(&format!("replay data {point}"), 0),
                    expected,
                    "seed {seed} {point}"
                );
            }
        }
    }
}

#[test]
fn points_outside_the_log_or_after_damage_are_refused() {
    for (fixture, point, exit, message) in [
        ("clean", "--to-lsn 0", 0, ""),
        ("clean", "--to-lsn 100", 1, "use lsn 73 or 147"),
        ("clean", "--to-lsn 8577", 1, "ends at lsn 8576"),
        (
            "clean",
            "--to-time 1970-01-01T00:00:01Z",
            1,
            "before the first record",
        ),
        (
            "clean",
            "--to-time 1767279600",
            64,
            "as seconds it is 2026-01-01T15:00:00.000Z",
        ),
        (
            "clean",
            "--to-time 1767279600000",
            0,
            "until 2026-01-01T15:00:00.000Z",
        ),
        (
            "clean",
            "--to-time 2026-01-01T15:00:00Z",
            0,
            "using the end of the log",
        ),
        ("clean", "--to-time 2300-01-01T00:00:00Z", 1, "outside the log"),
        ("begins-above-zero", "--to-lsn 0", 1, "state, lsn 10905"),
        ("begins-above-zero", "--to-lsn 10822", 1, "state, lsn 10905"),
        ("begins-above-zero", "--to-lsn 10905", 0, ""),
        ("torn", "--to-lsn 8724", 1, "ends at lsn 8576"),
        ("rot-in-the-middle", "--to-lsn 147", 0, "ROT"),
        ("rot-in-the-middle", "--to-lsn 231", 4, "lsn 147 to 231"),
        // The lost record could have had the same time as the last valid one.
        (
            "rot-in-the-middle",
            "--to-time 2026-01-01T14:00:00Z",
            4,
            "lsn 147",
        ),
        ("rot-at-the-end", "--to-time 2026-01-01T15:00:00Z", 4, "lsn 8492"),
        ("missing-segment", "--to-lsn 3148", 0, "HOLE"),
        ("missing-segment", "--to-lsn 8576", 5, "lsn 3148 to 5845"),
        ("missing-control", "--to-lsn 8576", 0, "HOLE"),
        ("newer-format", "--to-lsn 5845", 0, "FOREIGN"),
        ("newer-format", "--to-lsn 8576", 6, "unsupported format"),
        ("foreign-node", "--to-lsn 8576", 6, "another node"),
        ("new-empty", "", 1, "contains no log"),
    ] {
        let sandbox = Sandbox::new(fixture);
        sandbox.expect(&format!("replay data {point}"), exit, message);
        sandbox.expect(&format!("restore data --into new --yes {point}"), exit, message);
        assert_eq!(sandbox.path("new").exists(), exit == 0, "{fixture} {point}");
    }
}

#[test]
fn replay_follows_the_verdict_and_agrees_with_dump() {
    for (name, _, letter, exit) in fixtures::ALL {
        let sandbox = Sandbox::new(name);
        if exit >= 4 {
            sandbox.expect("replay data", exit, "walctl repair data");
        } else if letter != "N" && name != "begins-above-zero" {
            let lines = objects(&sandbox.run("dump data --json --values", exit));
            let mut keyspace = Keyspace::new(256, [1; 4]);
            lines
                .iter()
                .for_each(|line| rebuild::apply_line(&mut keyspace, line));
            let time = UnixMs::new(lines.last().unwrap()["time_ms"].as_u64().unwrap());
            assert_eq!(
                sandbox.json("replay data", 0)["digest"],
                digest(&keyspace, time).to_string(),
                "{name}"
            );
        }
    }
}

#[test]
fn a_live_directory_is_replayed_up_to_its_last_synced_change() {
    let mut log = TestLog::new(0);
    log.group(&[(1, 0, string(b"a", b"1"))]);
    log.write_proof();
    let clock = log.group(&[(2, 0, Record::Clock)]);
    let unsynced = log.write(&[(3, 0, string(b"b", b"2"))]);
    let sandbox = Sandbox::copy_of(&log);
    let _server = sandbox.lock("data");
    assert_eq!(sandbox.json("replay data", 0)["lsn"], clock.get());
    sandbox.expect(
        &format!("replay data --to-lsn {unsynced}"),
        1,
        "is not synced yet",
    );
}

#[test]
fn a_key_prints_with_the_fields_of_its_last_history_event() {
    let sandbox = Sandbox::new("two-snapshots");
    let mut expected = sandbox.json("history data order:4711 --values", 0);
    expected.as_object_mut().unwrap().remove("event");
    expected["type"] = json!("idem");
    assert_eq!(sandbox.json("replay data --key order:4711 --values", 0), expected);
    sandbox.expect("replay data --key order:4711 --db 1", 0, "does not exist");
    let from_snapshot = Sandbox::new("begins-above-zero").json("replay data --key order:4711 --values", 0);
    assert_eq!(from_snapshot["result"], "receipt");
}

#[test]
fn an_export_holds_every_live_key_and_replaces_no_file() {
    let sandbox = Sandbox::new("every-record");
    let totals = sandbox.json("replay data --to-time 2026-01-01T00:00:01.003Z --export keys", 0);
    sandbox.expect("replay data --export keys", 1, "already exists");
    let text = std::fs::read_to_string(sandbox.path("keys")).unwrap();
    let mut lines: Vec<_> = text.split_inclusive('\n').collect();
    lines.sort_unstable();
    assert_eq!(totals["keys"], lines.len());
    check_golden("export.jsonl", &lines.concat());
    assert_eq!(sandbox.list("."), ["./data", "./keys"]);
}

#[test]
fn an_export_with_a_prefix_holds_only_its_keys() {
    let sandbox = Sandbox::new("every-record");
    let replay = "replay data --to-time 2026-01-01T00:00:01.003Z";
    let all = sandbox.json(replay, 0);
    for (prefix, count) in [("pay:", 1), ("pay:1", 1), ("pay:12", 0), ("ay", 0), ("p*", 0)] {
        let totals = sandbox.json(&format!("{replay} --export {prefix} --prefix {prefix}"), 0);
        let text = std::fs::read_to_string(sandbox.path(prefix)).unwrap();
        assert_eq!(text.lines().count(), count, "{prefix}");
        assert!(text.lines().all(|line| line.contains(r#""key":"pay:1""#)));
        assert_eq!(totals["exported"], count);
        assert_eq!(totals["digest"], all["digest"]);
    }
    sandbox.expect("replay data --prefix pay:", 64, "--export");
}
