//! A directory in the oldest format that this build reads.

use idem_protocol::control::{ControlCopy, SLOT_BYTES};
use idem_protocol::wal::{FORMAT_VERSION, FORMAT_VERSION_MIN, SECOND_COPY_OFFSET, SegmentHeader};
use idem_wal::recovery::Row;
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimDisk;

use crate::logs::{end, expect, header, log, newest, segments};
use crate::node::{Model, Node, Recovered, Syncs, verify_disk};

fn older_log(clean: bool) -> (SimDisk, Model) {
    let (disk, model) = log(clean);
    let format = FORMAT_VERSION_MIN;
    for name in segments(&disk) {
        let older = SegmentHeader {
            format,
            ..header(&disk, &name)
        };
        disk.overwrite(Dir::Wal, &name, 0, &older.encode_page());
    }
    disk.change(Dir::Root, "control", |bytes| {
        let mut slot = ControlCopy {
            format,
            ..ControlCopy::decode(bytes).unwrap()
        }
        .encode();
        slot.resize(SLOT_BYTES, 0);
        *bytes = slot.repeat(2);
    });
    (disk, model)
}

/// The formats of both copies of the segment's header, and of both copies in the control file.
fn formats(disk: &SimDisk, segment: &str) -> [[u32; 2]; 2] {
    let page = disk.bytes(Dir::Wal, segment).unwrap();
    let control = disk.bytes(Dir::Root, "control").unwrap();
    [
        [0, SECOND_COPY_OFFSET].map(|at| SegmentHeader::decode(&page[at..]).unwrap().format),
        [0, SLOT_BYTES].map(|at| ControlCopy::decode(&control[at..]).unwrap().format),
    ]
}

#[test]
fn a_start_raises_the_format_before_it_appends_a_record() {
    for clean in [false, true] {
        for operations in 0.. {
            let (disk, model) = older_log(clean);
            let (segment, old_end) = (newest(&disk), end(&disk));
            disk.crash_after(operations);
            let is_started = Node::start(&disk, Syncs::EachGroup, 8).is_ok();
            disk.kill();
            disk.power_loss(&mut |_| 0);
            let report = verify_disk(&disk, &mut Recovered::default());
            if report.end_lsn > old_end {
                assert_eq!(formats(&disk, &segment), [[FORMAT_VERSION; 2]; 2], "{operations}");
            }
            let is_intact = matches!(report.row, Row::IntactAfterShutdown | Row::IntactWithoutShutdown);
            assert!(
                is_intact && report.end_lsn >= old_end,
                "{operations}: {:?}",
                report.findings
            );
            expect("a start after the crash", &disk, &model, report.row);
            assert_eq!(formats(&disk, &segment), [[FORMAT_VERSION; 2]; 2], "{operations}");
            assert_eq!(header(&disk, &segments(&disk)[0]).format, FORMAT_VERSION_MIN);
            if is_started {
                break;
            }
        }
    }
}

#[test]
fn a_start_completes_a_header_that_a_crash_has_left_with_two_formats() {
    for offset in [0, SECOND_COPY_OFFSET] {
        let (disk, model) = older_log(true);
        let segment = newest(&disk);
        let raised = SegmentHeader {
            format: FORMAT_VERSION,
            ..header(&disk, &segment)
        };
        disk.overwrite(Dir::Wal, &segment, offset, &raised.encode());
        expect("two formats", &disk, &model, Row::IntactAfterShutdown);
        assert_eq!(formats(&disk, &segment), [[FORMAT_VERSION; 2]; 2]);
    }
}
