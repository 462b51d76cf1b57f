//! Problems that do not change the verdict: damaged snapshots and redundant copies, leftovers, and cut files.

use crate::node::{Model, Node, Recovered, Syncs, begin, begin_key, verify_disk};
use idem_protocol::Epoch;
use idem_protocol::control::{Control, SLOT_BYTES};
use idem_wal::recovery::{FindingKind, Row};
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimDisk;

use crate::logs::*;

#[test]
fn a_damaged_snapshot_falls_back_to_the_other_one() {
    for (what, damage) in [
        (
            "a bit",
            (|bytes: &mut Vec<u8>| bytes[60] ^= 1) as fn(&mut Vec<u8>),
        ),
        ("0 bytes", |bytes| bytes.clear()),
        ("1 byte", |bytes| bytes.truncate(1)),
        ("a half", |bytes| bytes.truncate(bytes.len() / 2)),
        ("one byte too many", |bytes| bytes.push(0)),
    ] {
        let (disk, model) = log_with_snapshots();
        let names = snapshots(&disk);
        assert_eq!(names.len(), 2);
        disk.change(Dir::Snap, &names[1], damage);
        let report = verify_disk(&disk, &mut Recovered::default());
        assert_eq!(
            report.snapshot.as_ref().map(|used| used.name.clone()),
            Some(names[0].clone()),
            "{what}"
        );
        assert!(
            report
                .findings
                .iter()
                .any(|finding| matches!(finding.kind, FindingKind::Warning(_)))
        );
        expect(
            &format!("{what} of the newer snapshot"),
            &disk,
            &model,
            Row::IntactWithoutShutdown,
        );
    }
}

#[test]
fn a_snapshot_of_another_history_is_not_used() {
    let (disk, model) = log_with_snapshots();
    let name = snapshots(&disk)[1].clone();
    // Change the end CRC in the trailer and fix the file CRC. This imitates a log that diverged from the snapshot.
    disk.change(Dir::Snap, &name, |bytes| {
        let word = |bytes: &[u8], at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap());
        let trailer = (44..bytes.len() - 8)
            .find(|at| word(bytes, *at) == u32::MAX && at + 8 + word(bytes, at + 4) as usize == bytes.len())
            .unwrap();
        bytes[trailer + 8 + 24] ^= 1;
        let length = bytes.len() - 4;
        let crc = crc32fast::hash(&bytes[..length]);
        bytes[length..].copy_from_slice(&crc.to_le_bytes());
    });
    let report = verify_disk(&disk, &mut Recovered::default());
    assert_ne!(report.snapshot.as_ref().map(|used| used.name.clone()), Some(name));
    expect(
        "a contradicted snapshot",
        &disk,
        &model,
        Row::IntactWithoutShutdown,
    );
}

#[test]
fn a_gap_below_the_snapshot_causes_a_warning() {
    let disk = SimDisk::new();
    let mut model = Model::default();
    let mut node = Node::start(&disk, Syncs::EachGroup, 7).unwrap();
    node.note_start(&mut model, &disk);
    for number in 0..80 {
        let key = begin_key(number, 10);
        node.group(&mut model, &[begin(&key), begin(&key)]).unwrap();
    }
    for _ in 0..3 {
        node.snapshot_step().unwrap();
    }
    drop(node);
    disk.settle();
    disk.kill();
    let gap = |disk: &SimDisk| {
        let report = verify_disk(disk, &mut Recovered::default());
        let found = report
            .findings
            .iter()
            .any(|finding| finding.message.contains("is missing"));
        (report.row, found)
    };
    assert!(segments(&disk).len() > 3, "{:?}", segments(&disk));
    assert_eq!(gap(&disk), (Row::IntactWithoutShutdown, false));
    assert!(
        verify_disk(&disk, &mut Recovered::default())
            .skipped_segments
            .len()
            >= 2
    );
    disk.remove(Dir::Wal, &segments(&disk)[1]);
    assert_eq!(gap(&disk), (Row::IntactWithoutShutdown, true));
}

#[test]
fn one_good_header_copy_is_enough() {
    for copy in [0, 2048] {
        let (disk, model) = log(false);
        disk.flip(Dir::Wal, &newest(&disk), copy + 60, 1);
        let report = verify_disk(&disk, &mut Recovered::default());
        assert!(
            report
                .findings
                .iter()
                .any(|finding| matches!(finding.kind, FindingKind::Warning(_)))
        );
        expect("one bad header copy", &disk, &model, Row::IntactWithoutShutdown);
    }
}

#[test]
fn one_valid_control_copy_is_enough_and_a_start_repairs_the_other() {
    let damages: [fn(&mut Vec<u8>); 3] = [
        |file| file[30] ^= 1,
        |file| file[SLOT_BYTES + 30] ^= 1,
        |file| file.truncate(1000),
    ];
    for damage in damages {
        let (disk, model) = log(true);
        disk.change(Dir::Root, "control", damage);
        let findings = verify_disk(&disk, &mut Recovered::default()).findings;
        assert!(matches!(&findings[..], [only] if matches!(only.kind, FindingKind::Warning(_))));
        expect(
            "one damaged control copy",
            &disk,
            &model,
            Row::IntactAfterShutdown,
        );
        assert_eq!(verify_disk(&disk, &mut Recovered::default()).findings, []);
        assert_eq!(disk.bytes(Dir::Root, "control").unwrap().len(), 2 * SLOT_BYTES);
    }
}

#[test]
fn leftovers_are_removed_or_zeroed() {
    let (disk, model) = log(false);
    let valid = disk.bytes(Dir::Wal, &newest(&disk)).unwrap();
    for content in [Vec::new(), vec![1; 100], valid] {
        for (dir, name) in [
            (Dir::Root, "control.tmp"),
            (Dir::Wal, "new.tmp"),
            (Dir::Wal, "spare-0"),
            (Dir::Wal, "spare-77"),
            (Dir::Snap, "00000000000000000009.tmp"),
        ] {
            disk.put(dir, name, &content);
        }
        expect("leftovers", &disk, &model, Row::IntactWithoutShutdown);
        let left: Vec<_> = disk
            .contents()
            .into_iter()
            .filter(|((_, name), bytes)| {
                name.ends_with(".tmp") || name.starts_with("spare") && *bytes != [0; 4096 + 2048]
            })
            .collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

#[test]
fn at_most_sixteen_cut_files_are_retained() {
    let (disk, model) = log(false);
    for _ in 0..20 {
        let at = used(&disk);
        disk.overwrite(Dir::Wal, &newest(&disk), at, b"junk");
        expect("junk", &disk, &model, Row::JunkWithoutShutdown);
    }
    let cuts = disk
        .names(Dir::Wal)
        .into_iter()
        .filter(|name| name.starts_with("cut-"))
        .count();
    assert_eq!(cuts, 16);
}

#[test]
fn a_missing_history_entry_is_recovered_from_the_log() {
    let (disk, model) = log(false);
    set_control(&disk, |control| control.history.clear());
    expect(
        "an epoch without its history entry",
        &disk,
        &model,
        Row::IntactWithoutShutdown,
    );
    let control = Control::decode(&disk.bytes(Dir::Root, "control").unwrap()).unwrap();
    let numbers: Vec<u64> = control.history.iter().map(|entry| entry.epoch.number).collect();
    assert_eq!(numbers, [1, 2]);
    assert!(
        control
            .history
            .iter()
            .all(|entry| entry.epoch != Epoch::default())
    );
}
