//! The rows that allow a start: A to E, an uninitialized newest segment (K), and a new directory.

use crate::node::{Model, Node, Syncs, begin_key, complete};
use idem_protocol::wal::{FrameHeader, Salt, segment_name};
use idem_wal::reader::{LogReader, LogStep, Resync};
use idem_wal::recovery::Row;
use idem_wal::storage::sim::SimDisk;
use idem_wal::storage::{Dir, Storage};

use crate::logs::*;

#[test]
fn a_and_b_nothing_follows_the_end() {
    case("a clean shutdown", true, Row::IntactAfterShutdown, |_| {});
    case("a kill between groups", false, Row::IntactWithoutShutdown, |_| {});
    case(
        "a tail of zeros was added",
        false,
        Row::IntactWithoutShutdown,
        |disk| {
            disk.append(Dir::Wal, &newest(disk), &vec![0; 4 << 20]);
        },
    );
    for (clean, row) in [(true, Row::IntactAfterShutdown), (false, Row::Incomplete)] {
        case("the trailing zeros are truncated", clean, row, |disk| {
            let used = used(disk);
            disk.truncate(Dir::Wal, &newest(disk), used);
        });
    }
    case(
        "the last group is zeroed, with no evidence for it",
        false,
        Row::IntactWithoutShutdown,
        |disk| {
            let (at, frame) = *frames(disk, &newest(disk)).last().unwrap();
            disk.overwrite(
                Dir::Wal,
                &newest(disk),
                at,
                &vec![0; usize::try_from(frame.frame_bytes()).unwrap()],
            );
        },
    );
}

#[test]
fn new_an_empty_or_partly_created_directory() {
    let empty = SimDisk::new();
    expect("an empty directory", &empty, &Model::default(), Row::New);
    let (disk, _) = log(false);
    let names = segments(&disk);
    for name in &names[1..] {
        disk.remove(Dir::Wal, name);
    }
    disk.remove(Dir::Root, "control");
    disk.change(Dir::Wal, &names[0], |bytes| bytes[4096..].fill(0));
    disk.put(Dir::Wal, "new.tmp", b"left over");
    disk.put(Dir::Wal, "spare-3", b"left over");
    expect(
        "only the segment of lsn 0 with zeros",
        &disk,
        &Model::default(),
        Row::New,
    );
    assert!(!disk.names(Dir::Wal).contains(&"spare-3".to_owned()));
}

#[test]
fn c_junk_after_a_clean_shutdown() {
    case(
        "one byte after a clean shutdown",
        true,
        Row::JunkAfterShutdown,
        |disk| {
            let at = used(disk);
            disk.overwrite(Dir::Wal, &newest(disk), at + 3, b"x");
        },
    );
    case(
        "one byte appended to the file",
        true,
        Row::JunkAfterShutdown,
        |disk| {
            disk.append(Dir::Wal, &newest(disk), b"x");
        },
    );
}

#[test]
fn d_later_frames_do_not_prove_a_loss() {
    // The groups are unsynced, so the last frame's synced mark does not cover the torn one.
    let disk = SimDisk::new();
    let mut model = Model::default();
    let mut node = Node::start(&disk, Syncs::AtRotation, 7).unwrap();
    node.note_start(&mut model, &disk);
    for number in 0..3 {
        let key = begin_key(number, 10);
        // The trailing zeros belong to the frame, so the cut file must keep them.
        node.group(&mut model, &[complete(&key, &[0; 100])]).unwrap();
    }
    drop(node);
    disk.settle();
    disk.kill();
    let (at, torn) = frames(&disk, &newest(&disk))[2];
    disk.flip(Dir::Wal, &newest(&disk), at + 40, 1);
    expect(
        "a torn group before a complete one",
        &disk,
        &model,
        Row::FramesAfterEnd,
    );

    // The cut file reads like a segment that starts at L.
    let name = disk.names(Dir::Wal).pop().unwrap();
    let (cut, segment) = (header(&disk, &name), header(&disk, &newest(&disk)));
    assert_eq!(
        (cut.node, cut.cluster, cut.first_lsn),
        (segment.node, segment.cluster, torn.lsn)
    );
    let copy = SimDisk::new();
    copy.storage().create_dir(Dir::Wal).unwrap();
    copy.put(
        Dir::Wal,
        &segment_name(cut.first_lsn),
        &disk.bytes(Dir::Wal, &name).unwrap(),
    );
    let mut reader = LogReader::open(&copy.storage(), cut.first_lsn).unwrap();
    assert!(matches!(reader.next_step().unwrap(), LogStep::End { .. }));
    assert!(matches!(
        reader.skip_damage(false).unwrap(),
        Resync::DamagedFrame { .. }
    ));
    let last = model.records.values().next_back().unwrap();
    assert!(matches!(reader.next_step().unwrap(), LogStep::Frame { frame, .. } if frame.payload == last));
}

#[test]
fn e_junk_without_durability_evidence() {
    case(
        "one junk byte after the log",
        false,
        Row::JunkWithoutShutdown,
        |disk| {
            let at = used(disk);
            disk.overwrite(Dir::Wal, &newest(disk), at + 100, b"x");
        },
    );
    case(
        "a frame header whose records are torn",
        false,
        Row::JunkWithoutShutdown,
        |disk| {
            let payload = record(end(disk), 5_000);
            append_frame(disk, &payload, |_| {});
            let at = used(disk) - 8;
            disk.flip(Dir::Wal, &newest(disk), at, 1);
        },
    );
    // The server writes no frame that exceeds its file, so such a header shows that the file was truncated.
    for (length, row) in [
        (1, Row::JunkWithoutShutdown),
        (1 << 31, Row::Incomplete),
        (u32::MAX, Row::Incomplete),
    ] {
        case(
            &format!("a frame of {length} payload bytes"),
            false,
            row,
            |disk| {
                append_frame(disk, b"", |frame| frame.payload_bytes = length);
            },
        );
    }
    case(
        "a frame of another segment's salt",
        false,
        Row::JunkWithoutShutdown,
        |disk| {
            let at = used(disk);
            let frame = FrameHeader {
                payload_bytes: 0,
                lsn: end(disk),
                synced: end(disk),
                count: 0,
                is_proof: true,
            };
            disk.overwrite(Dir::Wal, &newest(disk), at, &frame.encode(Salt(*b"othersal")));
        },
    );
}

#[test]
fn k_an_uninitialized_newest_segment() {
    for length in [0, 1, 4095, 6144] {
        let (disk, model) = log(false);
        let name = segment_name(end(&disk));
        disk.put(Dir::Wal, &name, &vec![0; length]);
        expect(
            &format!("an uninitialized segment of {length} bytes"),
            &disk,
            &model,
            Row::IntactWithoutShutdown,
        );
        assert!(!disk.names(Dir::Wal).contains(&name), "it was moved aside");
        let aside = disk
            .names(Dir::Wal)
            .into_iter()
            .filter(|name| name.starts_with("cut-"))
            .count();
        assert_eq!(aside, 1);
    }
    let (disk, model) = log(true);
    disk.put(Dir::Wal, &segment_name(end(&disk)), b"IDEMWAL1 half a header");
    expect(
        "half a header and nothing after it",
        &disk,
        &model,
        Row::IntactAfterShutdown,
    );
}

#[test]
fn only_a_clean_mark_lets_a_file_end_inside_the_padding_of_its_last_group() {
    for clean in [false, true] {
        let (whole, model) = log(clean);
        let name = newest(&whole);
        let groups = frames(&whole, &name);
        let (at, group) = *groups.iter().rfind(|(_, frame)| frame.count > 0).unwrap();
        let end = at + usize::try_from(group.frame_bytes()).unwrap();
        let used = at + 32 + usize::try_from(group.payload_bytes).unwrap();
        assert!(used < end, "the last group has padding");
        for length in used..=end {
            let disk = SimDisk::from_image(&whole.image());
            disk.truncate(Dir::Wal, &name, length);
            let row = if clean {
                Row::IntactAfterShutdown
            } else {
                Row::Incomplete
            };
            expect(
                &format!("truncated to {length} of {end} bytes"),
                &disk,
                &model,
                row,
            );
        }
    }
}
