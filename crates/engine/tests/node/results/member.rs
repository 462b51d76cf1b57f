//! A node with everything that the store can do to it, one small step at a time.

use idem_engine::snapshot::SnapshotCursor;
use idem_engine::{Node, NodeConfig, Sabotage, Session};
use idem_protocol::results::{Budget, FileId, ListedFile, Read, Select, Stored, Value};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{RawRecord, Record};
use idem_protocol::{Lsn, UnixMs};
use idem_results::read_counts;
use idem_wal::storage::Dir;
use idem_wal::storage::sim::{SimDisk, SplitMix};

use super::pick;
use crate::support::{ResultFiles, World};

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Seal,
    /// The readers get a new index before the node does.
    Write,
    Index,
    /// Keeps this many bytes in the table.
    Release(u64),
    /// Seals, syncs, indexes and releases.
    Store,
    Merge,
    /// One step. The number chooses the file of a new pass.
    Compact(usize),
    /// One step of this many bytes.
    Snapshot(usize),
    Sync,
    Tick,
}

impl Event {
    pub(super) fn random(random: &mut SplitMix) -> Event {
        use Event::*;
        let file = random.below(100);
        let bytes = random.next_u64() % 2000;
        pick(
            random,
            &[
                Seal,
                Seal,
                Write,
                Index,
                Index,
                Release(0),
                Release(bytes),
                Store,
                Store,
                Merge,
                Compact(file),
                Compact(file),
                Snapshot(1),
                Snapshot(1),
                Snapshot(400),
                Sync,
                Tick,
            ],
        )
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub(super) seed: u64,
    pub(super) is_shard: bool,
    pub(super) sabotage: Sabotage,
}

impl Setup {
    pub(super) fn new(seed: u64) -> Setup {
        Setup {
            seed,
            is_shard: false,
            sabotage: Sabotage::None,
        }
    }
}

#[derive(Default)]
pub(super) struct Snapshot {
    cursor: SnapshotCursor,
    start: Lsn,
    end: Lsn,
    bytes: Vec<u8>,
}

pub(super) struct Member {
    pub(super) world: World,
    pub(super) setup: Setup,
    random: SplitMix,
    /// The newest comes first.
    pub(super) snapshots: Vec<Snapshot>,
    running: Option<Snapshot>,
    pass: Option<(FileId, Vec<Stored>)>,
}

impl Member {
    /// A primary and its replica.
    pub(super) fn pair(setup: Setup) -> [Member; 2] {
        let mut pair = [setup.seed, !setup.seed].map(|seed| Member {
            world: World::new(),
            setup,
            random: SplitMix(seed),
            snapshots: Vec::new(),
            running: None,
            pass: None,
        });
        pair[1].world.node.demote();
        pair.iter_mut().for_each(|member| member.crash(0));
        pair
    }

    pub(super) fn handle(&mut self, event: Event) {
        let world = &mut self.world;
        match event {
            Event::Seal | Event::Compact(_) if world.node.is_replica() => {}
            Event::Seal => world.seal(),
            Event::Write => world.write_files(),
            Event::Index => world.index(),
            Event::Release(bytes) => _ = world.node.release(bytes, usize::MAX),
            Event::Store => [Event::Seal, Event::Sync, Event::Index, Event::Release(0)]
                .into_iter()
                .for_each(|event| self.handle(event)),
            Event::Merge => _ = world.results.owner.maintain().expect("the disk works"),
            Event::Compact(choice) => self.compact(choice),
            Event::Snapshot(bytes) => self.snapshot(bytes),
            Event::Tick => _ = world.tick(),
            Event::Sync => {
                world.sync();
                // This is the earliest removal that the store may choose.
                for dead in world.node.catalog_mut().take_dead() {
                    world.results.disk.remove(Dir::Results, &dead.id.name());
                }
            }
        }
    }

    fn compact(&mut self, choice: usize) {
        let (
            now,
            World {
                node, log, results, ..
            },
        ) = (self.world.now(), &mut self.world);
        let Some((id, items)) = &mut self.pass else {
            let files: Vec<_> = node
                .catalog()
                .listed()
                .filter(|file| file.id.seal <= node.catalog().indexed())
                .collect();
            self.pass = files.iter().cycle().nth(choice).map(|file| {
                let read = Read::Blocks {
                    file: Box::new(*file),
                    range: (0, file.blocks),
                    select: Select::All,
                };
                let mut budget = Budget::UNLIMITED;
                let items = results
                    .owner
                    .reader()
                    .read(&read, &mut budget, &mut Vec::new())
                    .items;
                let catalog = node.catalog();
                let hidden = items
                    .iter()
                    .filter(|item| !catalog.is_visible(item.db, &item.key, item.place))
                    .count();
                assert_eq!(
                    catalog.file(file.id).map(|file| catalog.hidden_items(file)),
                    Some(hidden as u64)
                );
                (file.id, items)
            });
            return;
        };
        items.retain(|item| {
            !item.deadline.has_expired(now) && node.catalog().is_visible(item.db, &item.key, item.place)
        });
        if let Some(item) = items.pop() {
            let Value::Bytes(value) = &item.value else {
                panic!("{item:?}")
            };
            assert!(node.append_again(&item, value, now, log));
        } else {
            assert!(node.append_drop(*id, now, log));
            self.pass = None;
        }
    }

    fn snapshot(&mut self, bytes: usize) {
        let node = &self.world.node;
        if let Some(running) = &mut self.running {
            running.end = node.appended();
            if running.cursor.step(
                node.keyspace(),
                running.end,
                node.log_time(),
                bytes,
                &mut running.bytes,
            ) {
                self.snapshots.splice(..0, self.running.take());
                self.snapshots.truncate(2);
            }
            return;
        }
        let is_free = node.catalog().drafts().next().is_none() && self.random.below(2) == 0;
        let start = if is_free {
            node.appended()
        } else {
            node.catalog().span_start()
        };
        if node.catalog().is_indexed_below(start) {
            self.running = Some(Snapshot {
                cursor: SnapshotCursor::new(node.keyspace(), start),
                start,
                ..Snapshot::default()
            });
        }
    }

    pub(super) fn crash(&mut self, snapshot: usize) {
        self.recover(snapshot, self.world.node.appended());
    }

    /// Loses power, and recovers the log up to `end`. Without a snapshot of this age, it replays the whole log.
    pub(super) fn recover(&mut self, snapshot: usize, end: Lsn) {
        self.running = None;
        self.pass = None;
        self.snapshots.retain(|snapshot| snapshot.end <= end);
        let world = &mut self.world;
        let none = Snapshot::default();
        let snapshot = self.snapshots.get(snapshot).unwrap_or(&none);
        let log = world.log.prefix(end);
        let mut live = snapshot.cursor.files().to_vec();
        let mut time = UnixMs::ZERO;
        for raw in log.records(0) {
            time = raw.time;
            if let Ok(Record::DropFile { file }) = raw.decode() {
                live.retain(|listed| listed.id != file);
            }
        }
        live.retain(|file| !file.last_deadline.has_expired(time));
        let disk = SimDisk::from_image(&world.results.disk.image());
        disk.power_loss_seeded(self.random.next_u64());
        world.results = ResultFiles::open(
            disk,
            &live,
            if self.setup.seed.is_multiple_of(2) { 64 } else { 3 },
        );
        let config = NodeConfig {
            databases: 16,
            hash_seed: [self.random.next_u64(), 2, 3, 4],
            bulk_bytes_max: 16 << 20,
            is_shard: self.setup.is_shard,
        };
        let old = std::mem::replace(&mut world.node, Node::new(config));
        let mut rest = snapshot.bytes.as_slice();
        while !rest.is_empty() {
            let raw = RawRecord::parse(rest).expect("whole items");
            world.node.recover_item(
                raw.lsn,
                raw.time,
                raw.db,
                &SnapshotItem::decode(&raw).expect("whole items"),
            );
            rest = &rest[raw.bytes.len()..];
        }
        let (early, late) = live.split_at(self.random.below(live.len() + 1));
        set_counts(world, early);
        for raw in log.records(0).filter(|raw| raw.lsn >= snapshot.start) {
            world
                .node
                .recover(raw.end(), raw.time, raw.db, &raw.decode().expect("whole records"));
            if self.random.below(8) == 0 {
                world.node.expire_recovered(raw.time);
                world.index();
                world.node.release(0, usize::MAX);
            }
        }
        world.index();
        world.node.open(end, time, old.epoch());
        set_counts(world, late);
        world.node.set_sabotage(self.setup.sabotage);
        if old.is_replica() {
            world.node.demote();
        }
        world.log = log;
        world.session = Session::default();
    }

    /// Receives the records that no truncation can take back.
    pub(super) fn follow(&mut self, primary: &Member) {
        let world = &mut self.world;
        let primary = &primary.world;
        for raw in primary
            .log
            .records(world.log.len())
            .take_while(|raw| raw.end() <= primary.node.synced())
        {
            assert_eq!(world.node.replicate(&raw, &mut world.log), Ok(raw.end()));
        }
    }
}

fn set_counts(world: &mut World, files: &[ListedFile]) {
    for file in files {
        let counts = read_counts(&world.results.disk.storage(), file).expect("the disk works");
        world.node.catalog_mut().set_counts(file.id, &counts);
    }
}
