//! A crash at any step of sealing, indexing, publishing, compacting and removing changes no acknowledged result.
//!
//! Method: the real engine, store, log, index and housekeeper run a script on the simulated disk. The test stops the
//! machine before each disk operation in turn. It then cuts the power, or first starts again after a kill.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use idem_engine::snapshot::SnapshotCursor;
use idem_engine::{NoHost, Node, Request, Retry, Session};
use idem_protocol::resp::Args;
use idem_protocol::results::Budget;
use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::{ClusterId, Lsn, UnixMs};
use idem_results::{Params, Results};
use idem_store::{Effect, Event, Inputs, Settings, Store, disk};
use idem_wal::housekeeping::{Housekeeper, HousekeepingParams, Task};
use idem_wal::recovery::{VerifyOptions, open, verify_log};
use idem_wal::results;
use idem_wal::snapshot::{FinishedSnapshot, SnapshotWriter};
use idem_wal::storage::Dir;
use idem_wal::storage::sim::{SimDisk, SimStorage};
use idem_wal::writer::LogWriter;

use crate::simulated::{DiskLog, Replay, node, open_params};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The end of the reply to GET, for each key whose last write was acknowledged.
type Acknowledged = BTreeMap<String, String>;

struct Server {
    node: Node,
    store: Store,
    log: DiskLog,
    writer: LogWriter<SimStorage>,
    results: Results<SimStorage>,
    housekeeper: Housekeeper<SimStorage>,
    cluster: ClusterId,
    now: UnixMs,
    acknowledged: Acknowledged,
    /// DELIBERATE BUG: a dead file is removed before its death is synced, although snapshots list it.
    removes_early: bool,
}

impl Server {
    fn start(disk: &SimDisk, removes_early: bool) -> Outcome<Server> {
        let storage = disk.storage();
        let mut replay = Replay(node());
        let options = VerifyOptions {
            retain_tail: true,
            ..VerifyOptions::default()
        };
        let report = verify_log(&storage, &options, &mut replay);
        assert!(report.verdict.starts(), "{report:?}");
        let checked = disk::check(&storage, &report, Params::new([7; 16]), None)
            .map_err(|unknown| format!("{unknown:?}"))?;
        let opened = open(&storage, report, open_params())?;
        let mut node = replay.0;
        let (results, found) = checked.open(&mut node)?.finish(&mut node, 1)?;
        node.open(opened.end_lsn, opened.log_time, opened.epoch);
        Ok(Server {
            now: opened.log_time,
            node,
            store: Store::new(found),
            results,
            cluster: opened.control.read().cluster,
            housekeeper: Housekeeper::new(storage.clone(), opened.control, HousekeepingParams::default()),
            log: DiskLog::new(storage, opened.batch),
            writer: opened.writer,
            acknowledged: Acknowledged::new(),
            removes_early,
        })
    }

    /// Runs a command, and syncs the log.
    fn run(&mut self, line: &str) -> Outcome<String> {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let request = Request::resolve(Args::from(&words[..]), self.now).unwrap();
        let mut session = Session::default();
        let mut reply = Vec::new();
        while let Err(retry) =
            self.node
                .execute(&mut session, request, &mut self.log, &mut NoHost, &mut reply)
        {
            (retry == Retry::LoadFirst)
                .then_some(())
                .ok_or("the machine has stopped")?;
            session
                .loads
                .read_all(|read, budget| self.results.reader().read(read, budget, &mut Vec::new()));
        }
        if let Some(mut group) = self.log.inner.batch.take(Vec::new()) {
            self.writer.write(&mut group)?;
            let synced = self.writer.sync()?;
            self.node.progress(synced, synced);
        }
        Ok(String::from_utf8_lossy(&reply).into_owned())
    }

    fn complete(&mut self, key: &str, ttl_ms: u64) -> Outcome {
        self.run(&format!("IDEM {key} BEGIN f o {ttl_ms}"))?;
        self.run(&format!("IDEM {key} COMPLETE f o {}", key.repeat(150)))?;
        if ttl_ms > 10_000 {
            self.acknowledged.insert(key.to_owned(), key.repeat(150));
        }
        Ok(())
    }

    /// Lets `seconds` pass. Each second, the store does all that it can before the log is synced.
    fn work(&mut self, seconds: u64) -> Outcome {
        for _ in 0..seconds {
            self.now = UnixMs::new(self.now.get() + 1000);
            self.node.tick(self.now, &mut self.log);
            let inputs = Inputs {
                now: Duration::from_millis(self.now.get()),
                time: self.now,
                settings: Settings {
                    snapshot_wal_bytes: 1 << 20,
                    result_memory_bytes: 1,
                    ..Settings::default()
                },
                committed: Lsn::MAX,
                // This log makes its own spares.
                is_log_unused: true,
                ..Inputs::default()
            };
            loop {
                let free = disk::measure(&self.log.storage);
                self.store
                    .advance(&mut self.node, &mut self.log, &inputs, || free);
                let Some(effect) = self.store.next_effect() else {
                    break;
                };
                self.perform(effect)?;
            }
            self.run("PING")?;
        }
        Ok(())
    }

    fn perform(&mut self, effect: Effect) -> Outcome {
        let event = match effect {
            Effect::Work(job) => Event::Worked(disk::perform(&mut self.results, job)?),
            Effect::WriteSnapshot(start, cursor) => {
                Event::SnapshotWritten(Ok(self.write_snapshot(start, cursor)?))
            }
            Effect::Read(read) => {
                let mut budget = Budget::UNLIMITED;
                Event::Read(self.results.reader().read(&read, &mut budget, &mut Vec::new()))
            }
            Effect::Housekeep(Task::RemoveResults(ids)) if self.removes_early => {
                return self.perform(Effect::Housekeep(Task::DiscardResults(ids)));
            }
            Effect::Housekeep(task) => {
                let store = RefCell::new(&mut self.store);
                return Ok(self.housekeeper.handle(task, &|event| {
                    store.borrow_mut().handle(Event::Housekeeping(event))
                })?);
            }
            Effect::Failure(text) | Effect::Damage(text) => return Err(text.into()),
            _ => return Ok(()),
        };
        self.store.handle(event);
        Ok(())
    }

    /// An operation completes after the start, so the snapshot is fuzzy.
    fn write_snapshot(&mut self, start: Lsn, mut cursor: SnapshotCursor) -> Outcome<FinishedSnapshot> {
        let mut writer = SnapshotWriter::begin(self.log.storage.clone(), self.cluster, start)?;
        self.complete(&format!("s{start}"), 600_000)?;
        let end_lsn = self.node.appended();
        let log_time = self.node.log_time();
        let mut items = Vec::new();
        while !cursor.step(self.node.keyspace(), end_lsn, log_time, 1 << 20, &mut items) {}
        writer.items(&items)?;
        let batch = &self.log.inner.batch;
        let trailer = SnapshotTrailer {
            end_lsn,
            epoch: batch.epoch(),
            end_crc: batch.last_record_crc(),
            log_time,
            history: batch.history().to_vec(),
            databases: cursor.counts().to_vec(),
        };
        Ok(writer.finish(&trailer)?)
    }

    fn script(&mut self) -> Outcome {
        for (key, ttl_ms) in [
            ("a1", 600_000),
            ("b1", 8000),
            ("b2", 8000),
            ("c1", 9000),
            ("a2", 600_000),
            ("a3", 600_000),
        ] {
            self.complete(key, ttl_ms)?;
        }
        for _ in 0..2 {
            self.store.handle(Event::Save);
            self.work(2)?;
        }
        // Both snapshots list the three files. Two of them are compacted now, and the third one expires.
        self.run("PEXPIRE b1 600000")?;
        self.acknowledged.insert("b1".to_owned(), "b1".repeat(150));
        self.acknowledged.remove("a2");
        self.run("DEL a2")?;
        self.acknowledged.insert("a2".to_owned(), "$-1".to_owned());
        self.work(20)
    }
}

/// Starts a server, and fails unless it has the acknowledged state.
fn check(disk: &SimDisk, acknowledged: &Acknowledged) -> Outcome {
    let mut server = Server::start(disk, false)?;
    for (key, end) in acknowledged {
        let reply = server.run(&format!("GET {key}"))?;
        if !reply.trim_end().ends_with(end) {
            return Err(format!("{key}: {reply}").into());
        }
    }
    Ok(())
}

#[test]
fn only_live_files_can_make_a_copy_wait() {
    let mut server = Server::start(&SimDisk::with_page_bytes(512), false).unwrap();
    server.complete("a", 5000).unwrap();
    for (seconds, files) in [(2, 1), (5, 0)] {
        server.work(seconds).unwrap();
        assert_eq!(server.store.repairable_files(&server.node).len(), files);
    }
}

/// Returns the first loss that any crash causes.
fn first_loss(removes_early: bool) -> Option<String> {
    for operations in 0.. {
        let disk = SimDisk::with_page_bytes(512);
        let mut server = Server::start(&disk, removes_early).unwrap();
        disk.crash_after(operations);
        let outcome = server.script();
        let is_complete = !disk.is_crashed();
        for seed in 0..4 {
            let disk = SimDisk::from_image(&disk.image());
            if seed == 3 {
                disk.crash_after(operations % 40);
                let _ = Server::start(&disk, false).and_then(|mut server| server.work(1));
            }
            match seed {
                0 => disk.power_loss(&mut |_| 0),
                _ => disk.power_loss_seeded(operations * 4 + seed),
            }
            if let Err(loss) = check(&disk, &server.acknowledged) {
                return Some(format!("after {operations} operations, with seed {seed}: {loss}"));
            }
        }
        if is_complete {
            outcome.unwrap();
            let files = results::list(&disk.storage()).unwrap();
            let catalog = server.node.catalog();
            assert!(
                files.into_iter().eq(catalog.listed().map(|file| file.id)),
                "dead files are removed"
            );
            assert_eq!(catalog.tombstones(), 0);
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
fn no_crash_changes_an_acknowledged_result() {
    assert_eq!(first_loss(false), None);
}

#[test]
fn the_check_catches_an_early_removal() {
    assert!(first_loss(true).is_some());
}
