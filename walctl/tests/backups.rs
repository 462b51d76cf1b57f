//! The commands that read a backup: a data directory with a marker.

use std::fs::{self, File};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::support::*;

fn with_backup() -> Sandbox {
    let sandbox = Sandbox::new("two-snapshots");
    fixtures::copy("two-snapshots", &sandbox.path("backup"));
    fs::write(sandbox.path("backup/backup.txt"), "a marker").unwrap();
    sandbox
}

#[test]
fn a_backup_is_verified_and_restored() {
    let sandbox = with_backup();
    assert_eq!(sandbox.json("verify backup --deep", 0)["deep"]["findings"], 0);
    sandbox.run("diff data backup --exact", 0);
    sandbox.run("restore backup --into new", 0);
    assert_eq!(
        sandbox.json("replay new", 0)["digest"],
        sandbox.json("replay data", 0)["digest"]
    );
}

#[test]
fn the_check_passes_only_for_a_complete_and_current_backup() {
    const CHECK: &str = "verify backup --max-age 5m";
    let sandbox = with_backup();
    fs::create_dir(sandbox.path("empty")).unwrap();
    sandbox.expect("verify empty --max-age 5m", 10, "is not a backup");
    sandbox.expect("verify data --max-age 5m", 10, "is not a backup");

    let marker = File::open(sandbox.path("backup/backup.txt")).unwrap();
    marker
        .set_modified(SystemTime::now() - Duration::from_secs(600))
        .unwrap();
    sandbox.expect(CHECK, 10, "is stale");
    marker.set_modified(UNIX_EPOCH).unwrap();
    sandbox.expect(CHECK, 10, "its last run has failed");
    marker.set_modified(SystemTime::now()).unwrap();
    sandbox.run(CHECK, 0);
    sandbox.remove(&sandbox.list("backup/wal")[1]);
    sandbox.run("verify backup", 0);
    sandbox.expect(CHECK, 10, "is missing a part of its log");
}

#[test]
fn a_backup_with_a_gap_is_readable_on_both_sides() {
    let sandbox = with_backup();
    for segment in &sandbox.list("backup/wal")[1..3] {
        sandbox.remove(segment);
    }
    assert_eq!(sandbox.json("replay backup", 0), sandbox.json("replay data", 0));
    sandbox.run("replay backup --to-lsn 2857", 0);
    sandbox.run("replay backup --to-lsn 5565", 5);
}

/// The guides name the folder of a backup, and not its generation.
#[test]
fn each_reading_command_accepts_the_folder_of_a_backup() {
    let sandbox = Sandbox::new("two-snapshots");
    fixtures::copy("two-snapshots", &sandbox.path("folder/current"));
    fs::write(sandbox.path("folder/current/backup.txt"), "a marker").unwrap();
    for command in [
        "verify PATH",
        "verify PATH --max-age 5m",
        "dump PATH",
        "history PATH key",
        "pending PATH",
        "stat PATH",
        "replay PATH",
        "diff PATH data",
        "diff data PATH",
    ] {
        let [folder, named] =
            ["folder", "folder/current"].map(|path| sandbox.run(&command.replace("PATH", path), 0));
        assert_eq!(stdout(&folder), stdout(&named), "{command}");
        assert_contains(&stderr(&folder), "reading folder/current\n");
    }
    sandbox.remove(&sandbox.list("folder/current/wal")[5]);
    sandbox.run("verify folder", 5);
}

/// The older generation lacks the later records, so its state would pass for that of the backup.
#[test]
fn a_damaged_backup_is_not_replaced_by_its_older_generation() {
    let sandbox = Sandbox::new("new-empty");
    for (name, fixture) in [
        ("current", "begins-above-zero"),
        ("current.previous", "two-snapshots"),
    ] {
        let generation = sandbox.path("folder").join(name);
        fixtures::copy(fixture, &generation);
        fs::write(generation.join("backup.txt"), "a marker").unwrap();
    }
    for snapshot in sandbox.list("folder/current/snap") {
        sandbox.edit(&snapshot, |bytes| bytes[100] ^= 1);
    }
    for command in ["replay", "pending"] {
        for path in ["folder", "folder/current"] {
            sandbox.expect(&format!("{command} {path}"), 5, "no usable snapshot");
        }
    }
    sandbox.run("replay folder/current.previous", 0);
}
