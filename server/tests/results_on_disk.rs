//! A crash at any step of spilling, publishing and removing loses no acknowledged result.
//!
//! Method: the real engine, log, result writer and housekeeper run a script on the simulated disk. The test stops the
//! machine before each disk operation in turn. It then cuts the power, or first starts again after a kill.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;

use idem_engine::snapshot::SnapshotCursor;
use idem_engine::{NoHost, Node, Request, Session};
use idem_protocol::UnixMs;
use idem_protocol::idem::IdemRecord;
use idem_protocol::resp::Args;
use idem_protocol::snapshot::SnapshotTrailer;
use idem_wal::control::ControlFile;
use idem_wal::housekeeping::{Housekeeper, HousekeepingParams, Task, TaskEvent};
use idem_wal::recovery::{VerifyOptions, open, verify_log};
use idem_wal::results::{self, ResultReader, ResultWriter};
use idem_wal::snapshot::SnapshotWriter;
use idem_wal::storage::sim::{SimDisk, SimStorage};
use idem_wal::storage::{Dir, Storage};
use idem_wal::writer::LogWriter;

use crate::simulated::{DiskLog, Replay, node, open_params};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The result of each key whose completion was acknowledged.
type Acknowledged = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    PublishesBeforeSync,
    RemovesListedFiles,
}

struct Server {
    node: Node,
    log: DiskLog,
    writer: LogWriter<SimStorage>,
    control: ControlFile<SimStorage>,
    results: ResultWriter<SimStorage>,
    housekeeper: Housekeeper<SimStorage>,
    now: UnixMs,
    bug: Bug,
}

impl Server {
    fn start(disk: &SimDisk, bug: Bug) -> Outcome<Server> {
        let (storage, mut replay) = (disk.storage(), Replay(node()));
        let options = VerifyOptions {
            retain_tail: true,
            ..VerifyOptions::default()
        };
        let report = verify_log(&storage, &options, &mut replay);
        assert!(report.verdict.starts(), "{report:?}");
        let listed = report.snapshot.as_ref().map(|base| base.files.clone());
        let (opened, mut node) = (open(&storage, report, open_params())?, replay.0);
        let ids = results::list(&storage)?.into_iter();
        let found = ids
            .map(|id| Ok((id, results::file_bytes(&storage, id)?)))
            .collect::<Outcome<_>>()?;
        node.open(opened.end_lsn, opened.log_time, opened.epoch);
        let (spiller, keyspace) = node.spilling();
        spiller.configure(keyspace, 1, 1200);
        spiller.adopt(keyspace, &listed.unwrap_or_default(), &found);
        Ok(Server {
            now: opened.log_time,
            node,
            results: ResultWriter::new(storage.clone()),
            housekeeper: Housekeeper::new(
                storage.clone(),
                opened.control.clone(),
                HousekeepingParams::default(),
            ),
            log: DiskLog::new(storage, opened.batch),
            writer: opened.writer,
            control: opened.control,
            bug,
        })
    }

    /// Runs a command and syncs its record.
    fn run(&mut self, line: &str) -> Outcome {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let request = Request::resolve(Args::from(&words[..]), self.now).unwrap();
        let executed = self.node.execute(
            &mut Session::default(),
            request,
            &mut self.log,
            &mut NoHost,
            &mut Vec::new(),
        );
        executed.map_err(|_| "the machine has stopped")?;
        if let Some(mut group) = self.log.batch.take(Vec::new()) {
            self.writer.write(&mut group)?;
        }
        let synced = self.writer.sync()?;
        self.node.progress(synced, synced);
        Ok(())
    }

    fn complete(&mut self, key: &str, ttl_ms: u64, acknowledged: &mut Acknowledged) -> Outcome {
        let result = key.repeat(150);
        self.run(&format!("IDEM {key} BEGIN f o {ttl_ms}"))?;
        self.run(&format!("IDEM {key} COMPLETE f o {result}"))?;
        if !self.log.storage.is_crashed() && ttl_ms > 10_000 {
            acknowledged.insert(key.to_owned(), result);
        }
        self.spill()
    }

    fn spill(&mut self) -> Outcome {
        while let Some(mut spill) = self.node.next_spill() {
            let closes = spill.closes.clone();
            spill.closes.retain(|_| self.bug != Bug::PublishesBeforeSync);
            self.results.perform(&spill)?;
            spill.closes = closes;
            self.node.finish_spill(&spill, true);
        }
        Ok(())
    }

    /// Takes a fuzzy snapshot, during which the operation `key` completes and spills.
    fn snapshot(&mut self, key: &str, acknowledged: &mut Acknowledged) -> Outcome {
        let (spiller, keyspace) = self.node.spilling();
        spiller.begin_snapshot(keyspace);
        let (cluster, start) = (self.control.read().cluster, self.node.appended());
        let mut writer = SnapshotWriter::begin(self.log.storage.clone(), cluster, start)?;
        self.complete(key, 600_000, acknowledged)?;
        let (mut cursor, mut items) = (SnapshotCursor::new(), Vec::new());
        let (end, log_time) = (self.node.appended(), self.node.log_time());
        while !cursor.step(self.node.keyspace(), end, log_time, 1 << 20, &mut items) {}
        writer.items(&items)?;
        let files = loop {
            match self.node.spilling().0.snapshot_list() {
                Some(files) => break files,
                None => self.spill()?,
            }
        };
        let trailer = SnapshotTrailer {
            end_lsn: end,
            epoch: self.log.batch.epoch(),
            end_crc: self.log.batch.last_record_crc(),
            log_time,
            history: self.log.batch.history().to_vec(),
            databases: cursor.counts().to_vec(),
        };
        let temporary = writer.finish(&trailer, &files)?.temporary;
        self.housekeeper.handle(
            Task::PublishSnapshot {
                temporary,
                start,
                end,
            },
            &drop,
        )?;
        self.node.spilling().0.end_snapshot(true);
        self.tidy()
    }

    /// Expires records, moves stragglers and removes files.
    fn tidy(&mut self) -> Outcome {
        for _ in 0..3 {
            self.node.tick(self.now, &mut self.log);
            self.run("EXISTS any")?;
            let (spiller, keyspace) = self.node.spilling();
            spiller.sweep(keyspace, self.now);
            for load in spiller.next_stragglers(keyspace) {
                let value =
                    ResultReader::new(self.log.storage.clone()).read(load.db, &load.key, load.reference)?;
                self.node.unspill(&load, &value);
            }
            self.spill()?;
        }
        let Some(unused) = self.node.spilling().0.files_mut().take_unused() else {
            return Ok(());
        };
        for id in unused.iter().filter(|_| self.bug == Bug::RemovesListedFiles) {
            self.log.storage.remove(Dir::Results, &id.name())?;
        }
        let node = RefCell::new(&mut self.node);
        Ok(self.housekeeper.handle(Task::RemoveResults(unused), &|event| {
            if let TaskEvent::ResultsRemoved(ids) = event {
                node.borrow_mut().spilling().0.files_mut().removed(&ids);
            }
        })?)
    }

    fn script(&mut self, acknowledged: &mut Acknowledged) -> Outcome {
        for (key, ttl_ms) in [("a1", 600_000), ("b1", 3000), ("b2", 3000), ("a2", 600_000)] {
            self.complete(key, ttl_ms, acknowledged)?;
        }
        self.run("PEXPIRE b1 600000")?;
        acknowledged.insert("b1".to_owned(), "b1".repeat(150));
        for key in ["s1", "s2"] {
            self.snapshot(key, acknowledged)?;
        }
        // Both snapshots need the file of b1 and b2, but no entry does.
        self.now = UnixMs::new(self.now.get() + 5000);
        self.tidy()?;
        for key in ["a3", "a4", "a5", "a6", "a7"] {
            self.complete(key, 600_000, acknowledged)?;
        }
        ["s3", "s4"]
            .into_iter()
            .try_for_each(|key| self.snapshot(key, acknowledged))
    }

    /// The acknowledged keys that do not have their result.
    fn lost(&self, acknowledged: &Acknowledged) -> Vec<String> {
        let stored = |key: &str| {
            let entry = self.node.keyspace().get(0, key.as_bytes())?;
            let read = || {
                ResultReader::new(self.log.storage.clone())
                    .read(0, entry.key(), entry.reference()?)
                    .ok()
            };
            let value = entry.resident().map(<[u8]>::to_vec).or_else(read)?;
            Some(IdemRecord::decode_stored(&value).ok()?.result.to_vec())
        };
        let lost = acknowledged
            .iter()
            .filter(|(key, result)| stored(key).as_deref() != Some(result.as_bytes()));
        lost.map(|(key, _)| key.clone()).collect()
    }
}

/// Returns the first loss that any crash causes.
fn first_loss(bug: Bug) -> Option<String> {
    for operations in 0.. {
        let (disk, mut acknowledged) = (SimDisk::with_page_bytes(512), Acknowledged::new());
        let mut server = Server::start(&disk, bug).unwrap();
        disk.crash_after(operations);
        let outcome = server.script(&mut acknowledged);
        let is_complete = !disk.is_crashed();
        for seed in 0..4 {
            let disk = SimDisk::from_image(&disk.image());
            if seed == 3 {
                disk.crash_after(operations % 40);
                let _ = Server::start(&disk, bug).and_then(|mut server| server.tidy());
            }
            match seed {
                0 => disk.power_loss(&mut |_| 0),
                _ => disk.power_loss_seeded(operations * 4 + seed),
            }
            let lost = Server::start(&disk, bug).unwrap().lost(&acknowledged);
            if !lost.is_empty() {
                return Some(format!(
                    "after {operations} operations, with seed {seed}: {lost:?}"
                ));
            }
        }
        if is_complete {
            outcome.unwrap();
            let files = results::list(&disk.storage()).unwrap();
            assert!(
                files.iter().eq(server.node.keyspace().referenced_files().keys()),
                "unused files are removed"
            );
            assert!(
                !disk.names(Dir::Wal)[0].starts_with("00000000000000000000"),
                "the log no longer has the results"
            );
            break;
        }
    }
    None
}

#[test]
fn no_crash_loses_an_acknowledged_result() {
    assert_eq!(first_loss(Bug::None), None);
}

#[test]
fn the_check_catches_an_early_publication_and_an_early_removal() {
    for bug in [Bug::PublishesBeforeSync, Bug::RemovesListedFiles] {
        assert!(first_loss(bug).is_some(), "{bug:?}");
    }
}

#[test]
fn a_failed_write_keeps_its_results_in_memory_and_the_earlier_ones_on_disk() {
    for space in (0..900).step_by(60) {
        let (disk, mut acknowledged) = (SimDisk::with_page_bytes(512), Acknowledged::new());
        let mut server = Server::start(&disk, Bug::None).unwrap();
        server.complete("a1", 600_000, &mut acknowledged).unwrap();
        for (key, ttl_ms) in [("a2", 600_000), ("b1", 60_000)] {
            server.run(&format!("IDEM {key} BEGIN f o {ttl_ms}")).unwrap();
            server
                .run(&format!("IDEM {key} COMPLETE f o {}", key.repeat(300)))
                .unwrap();
            acknowledged.insert(key.to_owned(), key.repeat(300));
        }
        disk.set_space(Some(space));
        let spill = server.node.next_spill().unwrap();
        assert!(server.results.perform(&spill).is_err());
        server.node.finish_spill(&spill, false);
        assert_eq!(server.node.keyspace().spilled(), 1);
        disk.set_space(None);
        for key in ["s1", "s2"] {
            server.snapshot(key, &mut acknowledged).unwrap();
        }
        disk.power_loss(&mut |_| 0);
        assert_eq!(
            Server::start(&disk, Bug::None).unwrap().lost(&acknowledged),
            [""; 0]
        );
    }
}
