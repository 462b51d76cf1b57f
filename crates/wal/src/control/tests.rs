//! In-place updates under crashes, failed writes and failed syncs.

use idem_protocol::wal::{FORMAT_VERSION, FORMAT_VERSION_MIN};
use idem_protocol::{HistoryEntry, Lsn};

use super::*;
use crate::storage::sim::{SimDisk, SimStorage};
use crate::testing::parse_control;

/// A state that spans two pages. Both pages differ between versions, so a power loss can tear a copy.
fn version(number: u64) -> Control {
    let entry = HistoryEntry {
        first_lsn: Lsn::new(number),
        ..HistoryEntry::default()
    };
    Control {
        history: vec![entry; 110],
        ..Control::default()
    }
}

fn create() -> (SimDisk, ControlFile<SimStorage>) {
    let disk = SimDisk::new();
    let file = ControlFile::create(disk.storage(), version(0)).unwrap();
    (disk, file)
}

fn set(file: &ControlFile<SimStorage>, number: u64) -> Result<(), WriteError> {
    file.try_update(|control| *control = version(number))
}

/// Loses every subset of the unsynced pages, and checks that one of the `allowed` versions survives.
fn check_power_losses(disk: &SimDisk, allowed: &[u64]) {
    for mut subset in 0..1usize << disk.unsynced().len() {
        let after = SimDisk::from_image(&disk.image());
        after.power_loss(&mut |page| {
            let surviving = subset & 1;
            subset >>= 1;
            surviving * page.versions()
        });
        let found = parse_control(&after);
        assert!(allowed.iter().any(|number| found == version(*number)));
    }
}

#[test]
fn updates_are_durable_and_need_no_free_space() {
    let (disk, file) = create();
    disk.set_space(Some(0));
    disk.fail_renames(io::ErrorKind::StorageFull);
    for number in 1..4 {
        set(&file.clone(), number).unwrap();
        assert_eq!(file.read(), version(number));
        check_power_losses(&disk, &[number]);
        assert_eq!(disk.names(Dir::Root), [CONTROL_NAME]);
    }
}

#[test]
fn the_damaged_or_older_copy_is_ignored_and_overwritten_first() {
    let older = ControlCopy::new(1, version(0));
    for (bytes, written) in [(older.encode(), 8192), (b"junk".to_vec(), SLOT_BYTES)] {
        for (bad, good) in [(0, SLOT_BYTES), (SLOT_BYTES, 0)] {
            let (disk, file) = create();
            set(&file, 1).unwrap();
            disk.overwrite(Dir::Root, CONTROL_NAME, bad, &bytes);
            assert_eq!(parse_control(&disk), version(1));
            disk.start_trace();
            set(&file, 2).unwrap();
            assert_eq!(
                disk.trace().join(", "),
                format!(
                    "write control {bad}+{written}, sync control, write control {good}+8192, sync control"
                )
            );
        }
    }
}

/// The first update ends in a kill or a failed sync. The update after the restart then crashes at every operation.
#[test]
fn two_interrupted_updates_in_a_row_leave_a_valid_copy() {
    for fault in 0..30 {
        let (disk, file) = create();
        match fault {
            0..6 => disk.crash_after(fault),
            _ => disk.fail_sync_at(1 + fault % 2, fault),
        }
        assert!(set(&file, 1).is_err());
        check_power_losses(&disk, &[0, 1]);
        for operations in 0.. {
            let disk = SimDisk::from_image(&disk.image());
            let file = ControlFile::adopt(disk.storage(), parse_control(&disk));
            disk.crash_after(operations);
            if set(&file, 2).is_ok() {
                check_power_losses(&disk, &[2]);
                break;
            }
            // The zero padding of a damaged slot would multiply the subsets without adding a case.
            if disk.unsynced().len() <= 4 {
                check_power_losses(&disk, &[0, 1, 2]);
            }
        }
    }
}

/// Both copies are rewritten before the update. With other bytes than they had, that could tear both.
#[test]
fn the_first_update_of_an_older_format_survives_a_crash_at_every_operation() {
    let older = ControlCopy {
        format: FORMAT_VERSION_MIN,
        ..ControlCopy::new(1, version(0))
    };
    let formats = |disk: &SimDisk| {
        let file = disk.storage().open(Dir::Root, CONTROL_NAME).unwrap();
        read_copies(&file).map(|copy| copy.unwrap().unwrap().format)
    };
    for operations in 0.. {
        let (disk, _) = create();
        for offset in [0, SLOT_BYTES] {
            let mut slot = older.encode();
            slot.resize(SLOT_BYTES, 0);
            disk.overwrite(Dir::Root, CONTROL_NAME, offset, &slot);
        }
        let file = ControlFile::adopt(disk.storage(), parse_control(&disk));
        disk.crash_after(operations);
        if set(&file, 1).is_ok() {
            assert_eq!(formats(&SimDisk::from_image(&disk.image())), [FORMAT_VERSION; 2]);
            break;
        }
        check_power_losses(&disk, &[0, 1]);
        // Two writes and two syncs come before the first new byte.
        if operations <= 4 {
            assert_eq!(
                formats(&SimDisk::from_image(&disk.image())),
                [FORMAT_VERSION_MIN; 2]
            );
        }
    }
}

#[test]
fn a_failed_write_can_be_retried() {
    for writes in 0..6 {
        let (disk, file) = create();
        disk.short_writes(3000);
        disk.fail_writes(writes, io::ErrorKind::StorageFull);
        assert!(matches!(set(&file, 1), Err(WriteError::Retry(_))));
        assert_eq!(file.read(), version(0));
        check_power_losses(&disk, &[0, 1]);
        disk.heal_writes();
        set(&file, 2).unwrap();
        check_power_losses(&disk, &[2]);
    }
}

#[test]
fn a_failed_sync_of_either_copy_is_fatal() {
    for nth in [1, 2] {
        let (disk, file) = create();
        disk.fail_sync_at(nth, 0);
        assert!(matches!(set(&file, 1), Err(WriteError::Fatal(_))));
        assert_eq!(file.read(), version(0));
    }
}

#[test]
fn a_state_larger_than_a_slot_is_rejected() {
    let (disk, file) = create();
    let result = file.try_update(|control| control.primary_address = "x".repeat(SLOT_BYTES));
    assert!(result.is_err());
    assert_eq!(parse_control(&disk), version(0));
}
