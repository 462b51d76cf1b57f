//! Starts with missing or dead result files, and with a log in another format.

use idem_protocol::control::Role;
use idem_protocol::results::{Bucket, FileId, ListedFile, Place};
use idem_protocol::snapshot::{SnapshotItem, SnapshotTrailer};
use idem_protocol::wal::{Record, segment_name, snapshot_name};
use idem_protocol::{Deadline, Lsn, UnixMs};
use idem_wal::recovery::{LogReport, Verdict, remove_dead_files};
use idem_wal::results;
use idem_wal::snapshot::SnapshotWriter;
use idem_wal::storage::sim::SimDisk;
use idem_wal::storage::{Dir, Storage};

use crate::node::{Model, Node, Recovered, Syncs, begin, begin_key, verify_disk};

fn verify(disk: &SimDisk) -> LogReport {
    verify_disk(disk, &mut Recovered::default())
}

fn append(node: &mut Node, record: Record<'_>) -> Lsn {
    let lsn = node.batch.appended();
    node.group(&mut Model::default(), &[record]).unwrap();
    lsn
}

fn snapshot(disk: &SimDisk, node: &Node, files: &[ListedFile], first: Option<SnapshotItem<'_>>) -> Lsn {
    let start = node.batch.appended();
    let log_time = UnixMs::new(node.time);
    let control = node.control.read();
    let mut writer = SnapshotWriter::begin(disk.storage(), control.cluster, start).unwrap();
    let mut items = Vec::new();
    first.inspect(|item| item.encode(start, log_time, 0, &mut items));
    files
        .iter()
        .for_each(|file| SnapshotItem::File(*file).encode(start, log_time, 0, &mut items));
    writer.items(&items).unwrap();
    let trailer = SnapshotTrailer {
        end_lsn: start,
        epoch: node.writer.epoch(),
        end_crc: node.batch.last_record_crc(),
        log_time,
        history: control.history,
        databases: Vec::new(),
    };
    let finished = writer.finish(&trailer).unwrap();
    disk.storage()
        .rename(Dir::Snap, &finished.temporary, &snapshot_name(start))
        .unwrap();
    node.control
        .try_update(|control| control.newest_snapshot = Some(start))
        .unwrap();
    start
}

/// Four files, each followed by a snapshot. Unsynced records then drop file 0, and let file 1 expire.
fn history() -> (SimDisk, Node, Vec<ListedFile>, Vec<Lsn>) {
    let disk = SimDisk::with_page_bytes(512);
    let mut node = Node::start(&disk, Syncs::EachGroup, 7).unwrap();
    let mut files = Vec::new();
    let mut starts = Vec::new();
    disk.storage().create_dir(Dir::Results).unwrap();
    for deadline in [9000, 2000, 9000, 9000] {
        let first = append(&mut node, Record::Clock).get();
        let id = FileId {
            seal: append(&mut node, Record::Seal { nonce: 0 }),
            ..FileId::default()
        };
        disk.put(Dir::Results, &id.name(), &[1; 8000]);
        files.push(ListedFile {
            id,
            first,
            bytes: 8000,
            last_deadline: Deadline::at(deadline),
            ..ListedFile::default()
        });
        starts.push(snapshot(&disk, &node, &files, None));
    }
    disk.settle();
    node.syncs = Syncs::AtRotation;
    append(&mut node, Record::DropFile { file: files[0].id });
    node.time = 2000;
    append(&mut node, Record::Clock);
    (disk, node, files, starts)
}

#[test]
fn a_start_goes_back_only_as_far_as_a_missing_live_file_requires() {
    for (missing, oldest) in (0..16).flat_map(|missing| (0..4).map(move |oldest| (missing, oldest))) {
        let (disk, _, files, starts) = history();
        assert_eq!(verify(&disk).live_files(), files[2..]);
        let is_missing = |index: &usize| missing & 1 << index != 0;
        (0..4)
            .filter(is_missing)
            .for_each(|index| _ = disk.remove(Dir::Results, &files[index].id.name()));
        starts[..oldest]
            .iter()
            .for_each(|start| _ = disk.remove(Dir::Snap, &snapshot_name(*start)));
        let report = verify(&disk);
        let wanted = (2..4).find(is_missing).unwrap_or(4) - 1;
        assert!(report.verdict.starts());
        assert_eq!(
            report.snapshot.map(|base| base.header.start_lsn),
            (wanted >= oldest).then_some(starts[wanted]),
            "{missing:b} {oldest}"
        );
    }
}

#[test]
fn a_file_after_another_item_is_damage() {
    let (disk, node, files, starts) = history();
    let tombstone = SnapshotItem::Tombstone(
        Place {
            position: 0,
            class: 10,
        },
        Bucket::of(0, b""),
    );
    snapshot(&disk, &node, &files, Some(tombstone));
    assert_eq!(verify(&disk).snapshot.unwrap().header.start_lsn, starts[3]);
}

/// A shorter list would let housekeeping remove a needed file.
#[test]
fn damage_never_shortens_the_list() {
    let (disk, _, files, starts) = history();
    let name = snapshot_name(starts[3]);
    let intact = disk.bytes(Dir::Snap, &name).unwrap();
    assert_eq!(results::listed_by(&disk.storage(), starts[3]).unwrap(), files);
    for at in 0..intact.len() {
        let filled = |byte| [&intact[..at], &vec![byte; intact.len() - at]].concat();
        let mut flipped = intact.clone();
        flipped[at] ^= 2;
        for bytes in [intact[..at].to_vec(), filled(0), filled(0xff), flipped] {
            disk.put(Dir::Snap, &name, &bytes);
            assert_eq!(
                results::listed_by(&disk.storage(), starts[3]).is_ok(),
                bytes == intact,
                "{at}"
            );
        }
    }
}

#[test]
fn a_full_disk_loses_its_dead_files_only_after_their_proof_is_durable() {
    for operations in 0.. {
        let (disk, mut node, files, _) = history();
        // EpochStart then needs a new segment.
        let room = verify(&disk)
            .end
            .map(|end| end.segment_bytes - end.offset)
            .unwrap();
        append(
            &mut node,
            begin(&begin_key(1, usize::try_from(room).unwrap() - 170)),
        );
        disk.kill();
        disk.set_space(Some(0));
        disk.crash_after(operations);
        let started = Node::start(&disk, Syncs::EachGroup, 8).map(drop);
        let left = disk.names(Dir::Results);
        if !disk.is_crashed() {
            started.unwrap();
            return assert_eq!(left, [2, 3].map(|index| files[index].id.name()));
        }
        disk.power_loss(&mut |_| 0);
        assert!(
            verify(&disk)
                .live_files()
                .iter()
                .all(|file| left.contains(&file.id.name())),
            "{operations}"
        );
    }
}

#[test]
fn a_cluster_node_removes_only_files_whose_death_is_committed() {
    let (disk, node, files, starts) = history();
    let dropped = starts[3].plus(Record::DropFile { file: files[0].id }.encoded_len());
    for (dead, committed) in [starts[3], dropped, node.batch.appended()]
        .into_iter()
        .enumerate()
    {
        node.control
            .try_update(|control| (control.role, control.committed) = (Role::ClusterNode, committed))
            .unwrap();
        remove_dead_files(&disk.storage(), &verify(&disk)).unwrap();
        assert_eq!(
            results::list(&disk.storage()).unwrap(),
            files[dead..].iter().map(|file| file.id).collect()
        );
    }
}

#[test]
fn a_log_of_another_format_is_foreign() {
    let (disk, ..) = history();
    let set_format = |bytes: &mut Vec<u8>, length: usize| {
        bytes[8] = 1;
        let crc = crc32fast::hash(&bytes[..length]);
        bytes.truncate(length);
        bytes.extend(crc.to_le_bytes());
    };
    disk.change(Dir::Wal, &segment_name(Lsn::ZERO), |bytes| set_format(bytes, 100));
    assert_eq!(verify(&disk).verdict, Verdict::Foreign);
    disk.change(Dir::Root, "control", |bytes| {
        let length = 16 + usize::from(bytes[12]);
        set_format(bytes, length);
    });
    assert_eq!(verify(&disk).verdict, Verdict::Foreign);
    disk.remove(Dir::Root, "control");
    assert_eq!(verify(&disk).verdict, Verdict::Foreign);
}
