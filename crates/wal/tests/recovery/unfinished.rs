//! The commit protocol of `walctl restore` and `walctl repair`, with a kill or a power loss at every operation.
//!
//! The old and the new log have the same file names and different bytes, which is the hardest case for the protocol.

use std::collections::BTreeMap;
use std::error::Error;

use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::{ClusterId, Epoch, HistoryEntry, Lsn, NodeId, UnixMs};
use idem_wal::recovery::restore::{Origin, Restoration};
use idem_wal::recovery::unfinished::{self, JOURNAL_TEMPORARY, Journal, Step};
use idem_wal::recovery::{NullSink, OpenParams, Verdict, VerifyOptions, verify_log};
use idem_wal::storage::durable::write_all_at;
use idem_wal::storage::sim::{Image, SimDisk};
use idem_wal::storage::{Dir, Storage, StorageFile};

type Outcome = Result<(), Box<dyn Error>>;
type Files = BTreeMap<(Dir, String), Vec<u8>>;

const COMMAND: &str = "walctl repeat this";
const OLD: u8 = 10;
const NEW: u8 = 20;

/// Writes a whole log as walctl does. Equal `seed`s give equal bytes. Only the protocol syncs `results/`.
fn write_log(storage: &impl Storage, seed: u8) -> Outcome {
    storage.create_dir(Dir::Results)?;
    if !storage.list(Dir::Results)?.contains(&"a.res".to_owned()) {
        let file = storage.create(Dir::Results, "partial.tmp")?;
        write_all_at(&file, 0, &[seed; 100])?;
        file.sync_data()?;
        storage.rename(Dir::Results, "partial.tmp", "a.res")?;
    }
    let origin = Origin {
        node: NodeId([seed; 16]),
        cluster: ClusterId([seed; 16]),
        lsn: Lsn::new(1000),
        log_time: UnixMs::new(5000),
        last_record_crc: 1,
        history: vec![HistoryEntry {
            epoch: Epoch { number: 1, nonce: 1 },
            node: NodeId([1; 16]),
            first_lsn: Lsn::ZERO,
            is_recovery: false,
        }],
        highest_epoch: 1,
        ancestors: Vec::new(),
    };
    let params = OpenParams {
        now: origin.log_time,
        segment_bytes: 8192,
        entropy: Box::new(move || [seed; 16]),
    };
    let (restoration, writer) = Restoration::begin(storage, origin.clone(), params)?;
    let snapshot = writer.finish(&SnapshotTrailer {
        end_lsn: origin.lsn,
        epoch: origin.epoch(),
        end_crc: origin.last_record_crc,
        log_time: origin.log_time,
        history: origin.history.clone(),
        databases: Vec::new(),
    })?;
    restoration.finish(&snapshot)?.writer.shut_down()?;
    Ok(())
}

fn restore(disk: &SimDisk) -> Outcome {
    let storage = disk.storage();
    unfinished::begin_restore(&storage, COMMAND, |name| name == "a.res")?;
    write_log(&storage, NEW)?;
    Ok(unfinished::finish_restore(&storage)?)
}

fn repair(disk: &SimDisk) -> Outcome {
    let storage = disk.storage();
    let old = Vec::from_iter(files(disk).into_keys());
    write_log(&unfinished::begin_repair(&storage, COMMAND)?, NEW)?;
    Ok(unfinished::commit_repair(&storage, COMMAND, "saved", old)?)
}

fn resume(disk: &SimDisk) -> Outcome {
    match Journal::read(&disk.storage())? {
        Some(journal) => Ok(unfinished::resume_repair(&disk.storage(), journal)?),
        None => Ok(()),
    }
}

/// Large pages make few operations of the control file.
fn empty_disk() -> SimDisk {
    SimDisk::with_page_bytes(1 << 16)
}

fn disk_with(seed: u8) -> SimDisk {
    let disk = empty_disk();
    write_log(&disk.storage(), seed).unwrap();
    disk.settle();
    disk
}

fn files(disk: &SimDisk) -> Files {
    let mut files = disk.contents();
    files.remove(&(Dir::Root, JOURNAL_TEMPORARY.to_owned()));
    files
}

/// Whether a server would refuse the directory, and name the command.
fn is_unfinished(disk: &SimDisk) -> bool {
    let refusal = unfinished::refusal(&disk.storage());
    refusal
        .inspect(|text| assert!(text.ends_with(COMMAND), "{text}"))
        .is_some()
}

/// The disk after a kill at each operation of `command`. The last image is that of a complete run.
fn kills(start: &Image, command: fn(&SimDisk) -> Outcome) -> Vec<Image> {
    let mut images = Vec::new();
    for operations in 0.. {
        let disk = SimDisk::from_image(start);
        disk.crash_after(operations);
        let outcome = command(&disk);
        images.push(disk.image());
        if !disk.is_crashed() {
            outcome.unwrap();
            break;
        }
    }
    images
}

/// The disk after a kill alone, and after a power loss with each subset of the first four unsynced changes.
fn aftermaths(image: &Image) -> Vec<SimDisk> {
    let killed = SimDisk::from_image(image);
    let subsets = 1 << killed.unsynced().len().min(4);
    let mut disks = vec![killed];
    for subset in 0..subsets {
        let disk = SimDisk::from_image(image);
        let mut index = 0;
        disk.power_loss(&mut |_| {
            index += 1;
            if subset >> (index % 4) & 1 == 1 {
                usize::MAX
            } else {
                0
            }
        });
        disks.push(disk);
    }
    disks
}

/// The files before a repair, and after it.
fn old_and_repaired() -> (Files, Files) {
    let old = files(&disk_with(OLD));
    let mut repaired = files(&disk_with(NEW));
    assert!(old.keys().eq(repaired.keys()) && old.len() == 4);
    for ((dir, name), bytes) in &old {
        repaired.insert(
            (Dir::Diverged, format!("saved/{}", dir.join(name))),
            bytes.clone(),
        );
    }
    (old, repaired)
}

#[test]
fn a_server_sees_a_restore_whole_or_not_at_all_and_a_second_run_finishes_it() {
    let complete = disk_with(NEW);
    let report = verify_log(&complete.storage(), &VerifyOptions::default(), &mut NullSink);
    assert_eq!(report.verdict, Verdict::Clean);
    let new = files(&complete);
    let images = kills(&empty_disk().image(), restore);
    for (operation, image) in images.iter().enumerate() {
        for disk in aftermaths(image) {
            if is_unfinished(&disk) || files(&disk).is_empty() {
                assert!(operation + 1 < images.len(), "a finished restore is durable");
                restore(&disk).unwrap();
                disk.power_loss(&mut |_| 0);
            }
            assert!(files(&disk) == new, "operation {operation}");
        }
    }
}

#[test]
fn a_second_run_of_a_restore_survives_a_power_loss_too() {
    let new = files(&disk_with(NEW));
    let images = kills(&empty_disk().image(), restore);
    let almost_done = images
        .iter()
        .rfind(|image| is_unfinished(&SimDisk::from_image(image)));
    for image in kills(almost_done.unwrap(), restore) {
        for disk in aftermaths(&image) {
            assert!(is_unfinished(&disk) || files(&disk) == new);
        }
    }
}

#[test]
fn a_server_sees_the_old_or_the_repaired_directory_and_a_second_run_finishes() {
    let (old, repaired) = old_and_repaired();
    let images = kills(&disk_with(OLD).image(), repair);
    for (operation, image) in images.iter().enumerate() {
        for disk in aftermaths(image) {
            resume(&disk).unwrap();
            if files(&disk) == old {
                assert!(operation + 1 < images.len(), "a finished repair is durable");
                repair(&disk).unwrap();
            }
            assert!(files(&disk) == repaired, "operation {operation}");
        }
    }
}

/// A kill leaves a journal that is visible but not durable. The power then fails during the second run.
#[test]
fn a_second_run_of_a_repair_survives_a_power_loss_too() {
    let (old, repaired) = old_and_repaired();
    for (first, killed) in kills(&disk_with(OLD).image(), repair).iter().enumerate() {
        // The many operations that write staged files differ only in what the second run removes.
        let journal = Journal::read(&SimDisk::from_image(killed).storage()).unwrap();
        if journal.is_some_and(|journal| journal.step == Step::Staging) && first % 10 != 0 {
            continue;
        }
        for (second, image) in kills(killed, resume).iter().enumerate() {
            for disk in aftermaths(image) {
                resume(&disk).unwrap();
                let found = files(&disk);
                assert!(
                    found == old || found == repaired,
                    "operations {first} and {second}"
                );
            }
        }
    }
}

#[test]
fn a_full_disk_or_a_failed_sync_loses_nothing() {
    let (old, repaired) = old_and_repaired();
    let start = disk_with(OLD).image();
    let faults: [fn(&SimDisk, u64); 2] = [
        |disk, step| disk.set_space(Some(step * 3001)),
        |disk, step| disk.fail_sync_at(step + 1, step),
    ];
    for fault in faults {
        for step in 0.. {
            let disk = SimDisk::from_image(&start);
            fault(&disk, step);
            let has_succeeded = repair(&disk).is_ok();
            disk.set_space(None);
            disk.power_loss_seeded(step);
            resume(&disk).unwrap();
            let found = files(&disk);
            assert!(
                found == repaired || (found == old && !has_succeeded),
                "step {step}"
            );
            if has_succeeded {
                assert!(step > 10);
                break;
            }
        }
    }
}
