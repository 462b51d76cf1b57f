//! Restores on the simulated disk, with a crash at every operation.

use std::io;

use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, Epoch, HistoryEntry};

use super::*;
use crate::error::WriteError;
use crate::recovery::{LogReport, RecordLocation, Row, Sink, Verdict, VerifyOptions, open, verify_log};
use crate::storage::sim::{SimDisk, SimStorage};

fn origin(lsn: u64) -> Origin {
    let epoch = |number| Epoch {
        number,
        nonce: number,
    };
    let entry = |number, first_lsn| HistoryEntry {
        epoch: epoch(number),
        node: NodeId([1; 16]),
        first_lsn: Lsn::new(first_lsn),
        is_recovery: false,
    };
    Origin {
        node: NodeId([2; 16]),
        cluster: ClusterId([3; 16]),
        lsn: Lsn::new(lsn),
        log_time: UnixMs::new(5000),
        last_record_crc: if lsn == 0 { 0 } else { 0x1234_5678 },
        history: if lsn == 0 {
            Vec::new()
        } else {
            vec![entry(1, 0), entry(4, 700)]
        },
        highest_epoch: 9,
        ancestors: Vec::new(),
    }
}

fn params(now: u64) -> OpenParams {
    let mut next = 100;
    OpenParams {
        now: UnixMs::new(now),
        segment_bytes: 1 << 16,
        entropy: Box::new(move || {
            next += 1;
            [next; 16]
        }),
    }
}

/// Restores a state of two keys.
fn restore(storage: &SimStorage, origin: &Origin) -> Result<Opened<SimStorage>, OpenError> {
    let (restoration, mut writer) = Restoration::begin(storage, origin.clone(), params(0))?;
    let mut items = Vec::new();
    for key in [b"a", b"b"] {
        let item = Record::StringPut {
            key,
            deadline: Deadline::NONE,
            value: b"1",
        };
        item.encode(origin.lsn, origin.log_time, 0, &mut items);
    }
    let no_space = |error: WriteError| OpenError::write("the snapshot", 0, error);
    writer.items(&items).map_err(no_space)?;
    let trailer = SnapshotTrailer {
        end_lsn: origin.lsn,
        epoch: origin.epoch(),
        end_crc: origin.last_record_crc,
        log_time: origin.log_time,
        history: origin.history.clone(),
        databases: vec![(0, 2)],
    };
    let finished = writer.finish(&trailer).map_err(no_space)?;
    restoration.finish(&finished)
}

/// The items and records that recovery reads.
#[derive(Default)]
struct Seen {
    items: usize,
    records: Vec<String>,
}

impl Sink for Seen {
    fn reset(&mut self) {
        *self = Seen::default();
    }

    fn snapshot_item(&mut self, _: &idem_protocol::wal::RawRecord<'_>, _: &SnapshotItem<'_>) {
        self.items += 1;
    }

    fn record(&mut self, _: RecordLocation<'_>, _: &idem_protocol::wal::RawRecord<'_>, record: &Record<'_>) {
        self.records.push(format!("{record:?}"));
    }
}

fn verify(disk: &SimDisk) -> (LogReport, Seen) {
    let options = VerifyOptions {
        retain_tail: true,
        ..VerifyOptions::default()
    };
    let mut seen = Seen::default();
    let report = verify_log(&disk.storage(), &options, &mut seen);
    (report, seen)
}

/// Checks that the restore is complete and that a server can start on it.
fn check_complete(disk: &SimDisk, origin: &Origin) {
    let (report, seen) = verify(disk);
    assert_eq!(report.verdict, Verdict::Clean, "{:?}", report.findings);
    assert_eq!((seen.items, seen.records.len()), (2, 1));
    assert!(seen.records[0].contains("Restore"), "{}", seen.records[0]);
    let control = report.control.clone().unwrap();
    assert_eq!(control.newest_epoch.number, 10);
    assert_eq!(control.history.len(), origin.history.len() + 1);
    let opened = open(&disk.storage(), report, params(9000)).unwrap();
    assert_eq!(opened.epoch.number, 11);
    assert_eq!(opened.log_time, UnixMs::new(9000));
    let (report, seen) = verify(disk);
    assert_eq!(report.row, Row::IntactWithoutShutdown);
    assert_eq!((seen.items, seen.records.len()), (2, 2));
}

#[test]
fn a_restored_log_is_clean_and_has_a_new_epoch() {
    for lsn in [0, 1000] {
        let disk = SimDisk::new();
        let opened = restore(&disk.storage(), &origin(lsn)).unwrap();
        assert_eq!(opened.epoch.number, 10);
        assert_eq!(
            opened.log_time,
            UnixMs::new(5000),
            "the restore must not expire keys"
        );
        disk.power_loss(&mut |_| 0);
        check_complete(&disk, &origin(lsn));
    }
}

#[test]
fn an_interrupted_restore_never_serves_a_partial_state() {
    let mut refused = 0;
    let mut whole = 0;
    for operation in 0.. {
        let disk = SimDisk::new();
        disk.crash_after(operation);
        let done = restore(&disk.storage(), &origin(1000)).is_ok();
        let crashed = disk.is_crashed();
        let image = disk.image();
        // Seed 0 is a kill, which keeps unsynced data. The other seeds are power losses.
        for seed in 0..12 {
            let after = SimDisk::from_image(&image);
            if seed > 0 {
                after.power_loss_seeded(seed);
            }
            let (report, _) = verify(&after);
            match report.verdict {
                Verdict::Hole => {
                    assert!(!done, "operation {operation}, seed {seed}");
                    refused += 1;
                }
                // The directory looks new only before the snapshot is started.
                Verdict::New => assert_eq!(after.names(Dir::Snap), Vec::<String>::new()),
                _ => {
                    check_complete(&after, &origin(1000));
                    whole += 1;
                }
            }
        }
        if !crashed {
            break;
        }
    }
    assert!(refused > 50 && whole > 10, "{refused} refused, {whole} whole");
}

#[test]
fn a_full_disk_fails_with_no_space_and_leaves_no_log() {
    for space in (0..220_000).step_by(2991) {
        let disk = SimDisk::new();
        disk.set_space(Some(space));
        match restore(&disk.storage(), &origin(1000)) {
            Ok(_) => return assert!(space > 1 << 16),
            Err(OpenError::NoSpace { source, .. }) => {
                assert_ne!(source.kind(), io::ErrorKind::Other);
            }
            Err(error) => panic!("{space} bytes: {error}"),
        }
        let (report, _) = verify(&disk);
        assert!(
            matches!(report.verdict, Verdict::New | Verdict::Hole),
            "{space} bytes"
        );
    }
    unreachable!("220 kB are enough");
}
