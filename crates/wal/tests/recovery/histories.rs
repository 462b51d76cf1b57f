//! Goal: crashes never cause a refusal or lose acknowledged data, and provable data loss is always reported.
//!
//! Method: seeded histories of kills, power losses, failed syncs and corruption on the simulated disk. After each fault
//! the verdict is compared with the model. `IDEM_HISTORIES=n` sets the number of histories. A failure prints its seed
//! and steps.

use crate::node::{
    Model, Node, Recovered, StepError, Syncs, begin, begin_key, complete, provably_durable_lsn, verify_disk,
};
use idem_protocol::Lsn;
use idem_protocol::wal::Opcode;
use idem_wal::recovery::{LogReport, Row};
use idem_wal::storage::Dir;
use idem_wal::storage::sim::{SimDisk, SplitMix};

/// Sector-sized pages, so that small frames can tear.
const PAGE_BYTES: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Faults {
    /// A sync may fail.
    syncs: bool,
    /// Durable bytes may change.
    rot: bool,
    /// Directory syncs do nothing. The histories must detect this sabotage.
    no_directory_sync: bool,
}

struct History {
    disk: SimDisk,
    model: Model,
    rng: SplitMix,
    steps: Vec<String>,
    syncs: Syncs,
    sync_failed: bool,
    rows: Vec<char>,
    /// The lsns at which a start may have written an EpochStart.
    starts: std::collections::BTreeSet<Lsn>,
}

impl History {
    fn new(seed: u64) -> History {
        let mut rng = SplitMix(seed);
        let syncs = [Syncs::EachGroup, Syncs::Shared, Syncs::AtRotation][rng.below(3)];
        History {
            disk: SimDisk::with_page_bytes(PAGE_BYTES),
            model: Model::default(),
            rng,
            steps: vec![format!("{syncs:?}")],
            syncs,
            sync_failed: false,
            rows: Vec::new(),
            starts: std::collections::BTreeSet::new(),
        }
    }

    fn note(&mut self, step: impl Into<String>) {
        self.steps.push(step.into());
    }

    /// Runs one process, from its start until it stops or fails.
    fn run_process(&mut self) -> Result<(), StepError> {
        let seed = self.rng.next_u64();
        let mut node = Node::start(&self.disk, self.syncs, seed)?;
        self.note(format!("serving at {}", node.batch.appended()));
        node.note_start(&mut self.model, &self.disk);
        let steps = [8, 16, 40][self.rng.below(3)];
        for _ in 0..self.rng.below(steps) {
            node.time += self.rng.below(3) as u64;
            match self.rng.below(100) {
                0..55 => {
                    let count = [1, 1, 1, 2, 3, 5, 14][self.rng.below(7)];
                    let keys: Vec<Vec<u8>> = (0..count)
                        .map(|_| {
                            let number = self.rng.next_u64() % 1000;
                            begin_key(number, [0, 8, 20, 300, 600][self.rng.below(5)])
                        })
                        .collect();
                    let done = self.rng.below(2) == 0;
                    let records: Vec<_> = keys
                        .iter()
                        .map(|key| {
                            if done {
                                complete(key, b"result")
                            } else {
                                begin(key)
                            }
                        })
                        .collect();
                    let from = node.batch.appended();
                    node.group(&mut self.model, &records)?;
                    self.note(format!("group {from}..{} of {count}", node.writer.written()));
                }
                55..68 => {
                    node.write_proof(&mut self.model)?;
                    self.note("proof");
                }
                68..80 if self.syncs == Syncs::Shared => {
                    node.sync(&mut self.model)?;
                    self.note(format!("synced {}", node.writer.synced()));
                }
                80..84 => {
                    node.spare()?;
                    self.note("spare");
                }
                84..88 => {
                    node.store_floor()?;
                    self.note(format!("floor {}", node.writer.synced()));
                }
                _ => {
                    node.snapshot_step()?;
                    self.note("snapshot step");
                }
            }
        }
        if self.rng.below(4) == 0 {
            node.shut_down(&mut self.model)?;
            self.note("clean shutdown");
        }
        Ok(())
    }

    fn fault(&mut self, end: &Result<(), StepError>) {
        if matches!(end, Err(StepError::SyncFailed)) {
            self.sync_failed = true;
            self.note("a sync failed, the process ends");
        }
        if self.rng.below(2) == 0 {
            let seed = self.rng.next_u64();
            self.disk.power_loss_seeded(seed);
            self.model.survives_kill = self.model.survives_power_loss;
            self.note("-- power loss");
        } else {
            self.disk.kill();
            self.note("-- kill");
            if self.sync_failed && self.rng.below(2) == 0 {
                let percent = [30, 100][self.rng.below(2)];
                let seed = self.rng.next_u64();
                if self.disk.evict(percent, seed) > 0 {
                    self.model.survives_kill = self.model.survives_power_loss;
                    self.note("   clean pages dropped");
                }
            }
        }
    }

    /// Changes durable bytes of one file.
    fn rot(&mut self) -> bool {
        self.disk.power_loss(&mut |_| 0);
        self.model.survives_kill = self.model.survives_power_loss;
        let mut files: Vec<(Dir, String)> = vec![(Dir::Root, "control".into())];
        for dir in [Dir::Wal, Dir::Snap] {
            let wanted = |name: &String| name.ends_with(".wal") || name.ends_with(".snap");
            files.extend(
                self.disk
                    .names(dir)
                    .into_iter()
                    .filter(wanted)
                    .map(|name| (dir, name)),
            );
        }
        let (dir, name) = files[self.rng.below(files.len())].clone();
        let Some(bytes) = self.disk.bytes(dir, &name) else {
            return false;
        };
        let used = bytes
            .iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |last| last + 1);
        if used == 0 {
            return false;
        }
        let at = self.rng.below(used);
        let what = match self.rng.below(6) {
            0 | 1 => {
                let mask = 1 << self.rng.below(8);
                self.disk.flip(dir, &name, at, mask);
                format!("bit flipped at {at}")
            }
            2 => {
                let page = at / PAGE_BYTES * PAGE_BYTES;
                self.disk.change(dir, &name, |bytes| {
                    let end = bytes.len().min(page + PAGE_BYTES);
                    bytes[page..end].fill(0);
                });
                format!("page at {page} zeroed")
            }
            4 => {
                self.disk.change(dir, &name, |bytes| bytes[at..].fill(0));
                format!("zeroed from {at} on")
            }
            3 => {
                self.disk.truncate(dir, &name, at);
                format!("truncated to {at}")
            }
            _ => {
                self.disk.remove(dir, &name);
                "removed".into()
            }
        };
        self.note(format!("** {name}: {what}"));
        self.disk.bytes(dir, &name).as_ref() != Some(&bytes)
    }
}

fn check_verdict(
    history: &mut History,
    report: &LogReport,
    read: &Recovered,
    corrupted: bool,
) -> Result<(), String> {
    let floor = history.model.survives_kill;
    let row = report.row;
    if row == Row::New {
        return if floor > Lsn::ZERO {
            Err(format!("classified as new, but {floor} was acknowledged"))
        } else {
            Ok(())
        };
    }
    if row.refuses() {
        return if corrupted {
            Ok(())
        } else {
            Err(format!("refused: {:?}", report.findings))
        };
    }
    for (lsn, bytes) in &read.records {
        let is_epoch_start = bytes[22] == Opcode::EpochStart.to_byte();
        if is_epoch_start && history.starts.contains(lsn) && history.model.records.get(lsn) != Some(bytes) {
            // A start wrote this EpochStart and crashed before the model was updated.
            history.model.truncate(*lsn);
            history.model.records.insert(*lsn, bytes.clone());
        }
        if history.model.records.get(lsn) != Some(bytes) {
            return Err(format!(
                "the record at {lsn} is not the one that was last written there"
            ));
        }
    }
    if report.end_lsn < floor && !corrupted {
        return Err(format!(
            "row {row:?} ends at {}, but {floor} was acknowledged",
            report.end_lsn
        ));
    }
    if report.end_lsn < floor {
        let known_durable_lsn = provably_durable_lsn(&history.disk);
        if known_durable_lsn > report.end_lsn {
            return Err(format!(
                "row {row:?} ends at {}, but {known_durable_lsn} is provably durable",
                report.end_lsn
            ));
        }
    }
    Ok(())
}

fn run(seed: u64, faults: Faults) -> Result<Vec<char>, String> {
    let mut history = History::new(seed);
    let with_steps = |history: &History, error: String| {
        format!(
            "seed {seed} {faults:?}: {error}\n  {}\n",
            history.steps.join("\n  ")
        )
    };
    let rounds = 2 + history.rng.below(5);
    let mut corrupted = false;
    for _ in 0..rounds {
        if faults.no_directory_sync {
            history.disk.ignore_directory_syncs();
        }
        let mut read = Recovered::default();
        let before = history.disk.contents();
        let report = verify_disk(&history.disk, &mut read);
        history.rows.push(report.letter());
        history.starts.insert(report.end_lsn);
        history.note(format!("row {} at {}", report.letter(), report.end_lsn));
        check_verdict(&mut history, &report, &read, corrupted)
            .map_err(|error| with_steps(&history, error))?;
        if history.disk.contents() != before {
            return Err(with_steps(&history, "verification changed the directory".into()));
        }
        if corrupted && !report.row.refuses() {
            return Ok(history.rows);
        }
        if !corrupted {
            if history.rng.below(2) == 0 {
                // Creating the control file alone takes 256 page writes.
                let range = if report.row == Row::New { 500 } else { 240 };
                let operations = history.rng.below(range) as u64;
                history.disk.crash_after(operations);
            }
            if faults.syncs && history.rng.below(3) == 0 {
                let nth = 1 + history.rng.below(18) as u64;
                let rng = history.rng.next_u64();
                history.disk.fail_sync_at(nth, rng);
            }
        }
        let end = history.run_process();
        match &end {
            Err(StepError::Refused) => {
                let unchanged = history.disk.contents() == before;
                return if unchanged {
                    Ok(history.rows)
                } else {
                    Err(with_steps(&history, "a refusal changed the directory".into()))
                };
            }
            Err(StepError::Disk(error)) => return Err(with_steps(&history, format!("unexpected: {error}"))),
            _ => {}
        }
        history.fault(&end);
        if faults.rot && history.rng.below(3) == 0 {
            corrupted = history.rot();
        }
    }
    Ok(history.rows)
}

fn histories() -> u64 {
    std::env::var("IDEM_HISTORIES")
        .ok()
        .and_then(|count| count.parse().ok())
        .unwrap_or(600)
}

fn sweep(from: u64, faults: Faults) -> std::collections::BTreeMap<char, u64> {
    let mut rows = std::collections::BTreeMap::new();
    let offset: u64 = std::env::var("IDEM_SEED").map_or(0, |seed| seed.parse().expect("a seed is a number"));
    let first = from + offset;
    for seed in first..first + histories() {
        for row in run(seed, faults).unwrap_or_else(|error| panic!("{error}")) {
            *rows.entry(row).or_default() += 1;
        }
    }
    rows
}

#[test]
fn crashes_cause_no_refusal_and_lose_no_acknowledged_data() {
    let rows = sweep(
        0,
        Faults {
            syncs: false,
            rot: false,
            no_directory_sync: false,
        },
    );
    for expected in ['N', 'A', 'B', 'D', 'E'] {
        assert!(
            rows.contains_key(&expected),
            "these histories should reach row {expected}: {rows:?}"
        );
    }
}

#[test]
fn failed_syncs_cause_no_refusal_and_lose_no_acknowledged_data() {
    sweep(
        1_000_000,
        Faults {
            syncs: true,
            rot: false,
            no_directory_sync: false,
        },
    );
}

#[test]
fn provable_data_loss_is_always_reported() {
    let rows = sweep(
        2_000_000,
        Faults {
            syncs: true,
            rot: true,
            no_directory_sync: false,
        },
    );
    for expected in ['F', 'G'] {
        assert!(
            rows.contains_key(&expected),
            "these histories should reach row {expected}: {rows:?}"
        );
    }
}

#[test]
fn missing_directory_syncs_are_detected() {
    let faults = Faults {
        syncs: false,
        rot: false,
        no_directory_sync: true,
    };
    let caught = (3_000_000..3_000_000 + histories()).any(|seed| run(seed, faults).is_err());
    assert!(caught, "the histories must depend on directory syncs");
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let faults = Faults {
        syncs: true,
        rot: true,
        no_directory_sync: false,
    };
    for seed in 0..20 {
        assert_eq!(run(seed, faults), run(seed, faults));
    }
}
