//! After truncation, corruption or power loss, recovery finds all of an EXEC or none of it.
//!
//! Method: a node writes to the simulated disk through the real batch and writer. Each EXEC stores one number under
//! four keys of three types in two databases. The test then damages the disk and recovers. If the verdict allows a
//! start, the four keys must agree.

use idem_engine::keyspace::ValueRef;
use idem_engine::{Durability, Log, NoHost, Node, NodeConfig, Request, Reservation, Session};
use idem_protocol::idem::IdemRecord;
use idem_protocol::resp::Args;
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{RawRecord, Record, SEGMENT_HEADER_BYTES};
use idem_protocol::{Lsn, UnixMs};
use idem_wal::batch::{Batch, NotReserved, Spare};
use idem_wal::recovery::{OpenParams, Opened, RecordLocation, Sink, VerifyOptions, open, verify_log};
use idem_wal::segment::make_spare;
use idem_wal::storage::Dir;
use idem_wal::storage::sim::{SimDisk, SimStorage, SplitMix};

const SEGMENT_BYTES: u64 = 4096 + 3072;

/// A log that allocates spare segments on demand.
struct DiskLog {
    storage: SimStorage,
    batch: Batch,
    spares: u32,
}

impl Log for DiskLog {
    fn reserve(&mut self, record_bytes: u64) -> Reservation {
        loop {
            match self.batch.reserve(record_bytes) {
                Ok(()) => return Reservation::Granted,
                Err(NotReserved::GroupFull) => return Reservation::Wait,
                Err(NotReserved::NeedsSpare { bytes }) => {
                    self.spares += 1;
                    let spare = Spare {
                        number: self.spares,
                        bytes,
                    };
                    make_spare(&self.storage, spare, &mut || {}).unwrap();
                    self.batch.spare_ready(spare);
                }
            }
        }
    }

    fn append(&mut self, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn {
        self.batch.append(time, db, record)
    }

    fn appended(&self) -> Lsn {
        self.batch.appended()
    }
}

fn node() -> Node {
    Node::new(NodeConfig {
        databases: 16,
        hash_seed: [1, 2, 3, 4],
        policy: Durability::Always,
        bulk_bytes_max: 1 << 20,
        #[cfg(feature = "sabotage")]
        sabotage: idem_engine::Sabotage::None,
    })
}

fn start(storage: &SimStorage) -> Opened<SimStorage> {
    let options = VerifyOptions {
        retain_tail: true,
        ..VerifyOptions::default()
    };
    let mut random = SplitMix(7);
    let params = OpenParams {
        now: UnixMs::new(1_000),
        segment_bytes: SEGMENT_BYTES,
        entropy: Box::new(move || {
            let mut bytes = [0; 16];
            bytes[..8].copy_from_slice(&random.next_u64().to_le_bytes());
            bytes
        }),
    };
    open(
        storage,
        verify_log(storage, &options, &mut Replay(node())),
        params,
    )
    .expect("a new directory opens")
}

/// Replays recovered records into a node.
struct Replay(Node);

impl Sink for Replay {
    fn reset(&mut self) {
        self.0.reset();
    }

    fn snapshot_item(&mut self, raw: &RawRecord<'_>, item: &SnapshotItem<'_>) {
        self.0.recover_item(raw.lsn, raw.time, raw.db, item);
    }

    fn record(&mut self, _: RecordLocation<'_>, raw: &RawRecord<'_>, record: &Record<'_>) {
        self.0.recover(raw.end(), raw.time, raw.db, record);
    }
}

impl Replay {
    fn string(&self, db: u8, key: &[u8]) -> Option<&[u8]> {
        match self.0.keyspace().get(db, key)?.value() {
            ValueRef::Spilled(_) => unreachable!("this test does not spill"),
            ValueRef::String(bytes) => Some(bytes),
            ValueRef::Hash(_) => panic!("{key:?} is a string"),
        }
    }

    /// The number stored under all four keys, or `None` before the first EXEC. Fails if the keys differ.
    fn number(&self) -> Result<Option<Vec<u8>>, String> {
        let field = match self.0.keyspace().get(0, b"h").map(|entry| entry.value()) {
            Some(ValueRef::Hash(hash)) => hash.get(b"n"),
            _ => None,
        };
        let result = self.string(3, b"i").map(|bytes| {
            let record = IdemRecord::decode_stored(bytes).expect("a whole record");
            record.result
        });
        let deadline = self
            .0
            .keyspace()
            .get(3, b"i")
            .map(|entry| entry.deadline().is_some());
        let found = [self.string(0, b"a"), self.string(3, b"b"), field, result];
        if found.iter().any(|one| *one != found[0]) || deadline == Some(false) {
            return Err(format!("{found:?}, deadline {deadline:?}"));
        }
        Ok(found[0].map(<[u8]>::to_vec))
    }
}

/// Writes `rounds` transactions and syncs the first `synced` of them.
fn written(rounds: u32, synced: u32) -> SimDisk {
    let disk = SimDisk::new();
    let storage = disk.storage();
    let Opened {
        batch, mut writer, ..
    } = start(&storage);
    let mut log = DiskLog {
        storage,
        batch,
        spares: 1_000,
    };
    let mut node = node();
    node.open(log.appended(), UnixMs::new(1_000), writer.epoch());
    let mut session = Session::default();
    for round in 0..rounds {
        let number = round.to_string();
        let lines = [
            "SET other 1".to_owned(),
            "MULTI".to_owned(),
            "SELECT 0".to_owned(),
            format!("SET a {number}"),
            format!("HSET h n {number}"),
            "SELECT 3".to_owned(),
            "DEL i".to_owned(),
            "IDEM i BEGIN f o 600000".to_owned(),
            format!("IDEM i COMPLETE f o {number}"),
            format!("SET b {number}"),
            "EXEC".to_owned(),
            "SET other 2".to_owned(),
        ];
        for line in lines {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let mut out = Vec::new();
            let now = UnixMs::new(1_000 + u64::from(round));
            let request = Request::resolve(Args::from(&words[..]), now).unwrap();
            node.execute(&mut session, request, &mut log, &mut NoHost, &mut out)
                .expect(&line);
            assert_ne!(out[0], b'-', "{line}: {}", out.escape_ascii());
        }
        let mut group = log.batch.take(Vec::new()).expect("there are records");
        writer.write(&mut group).unwrap();
        if round < synced {
            writer.sync().unwrap();
        }
    }
    disk
}

fn newest(disk: &SimDisk) -> String {
    let segments = disk
        .names(Dir::Wal)
        .into_iter()
        .filter(|name| name.ends_with(".wal"));
    segments.max().expect("there is a segment")
}

/// Recovers the stored number. Returns `None` if the server would refuse to start.
fn found(disk: &SimDisk, what: &str) -> Option<Option<Vec<u8>>> {
    let mut replay = Replay(node());
    let report = verify_log(&disk.storage(), &VerifyOptions::default(), &mut replay);
    if !report.verdict.starts() {
        return None;
    }
    match replay.number() {
        Ok(number) => Some(number),
        Err(halves) => panic!("half a transaction, {what}: {halves}"),
    }
}

#[test]
fn truncation_at_every_byte() {
    let disk = written(4, 4);
    disk.settle();
    let (image, name) = (disk.image(), newest(&disk));
    let length = disk.bytes(Dir::Wal, &name).expect("the segment exists").len();
    let mut numbers = std::collections::BTreeSet::new();
    for cut in SEGMENT_HEADER_BYTES..length {
        for zeros in [false, true] {
            disk.restore(&image);
            if zeros {
                disk.overwrite(Dir::Wal, &name, cut, &vec![0; length - cut]);
            } else {
                disk.truncate(Dir::Wal, &name, cut);
            }
            numbers.extend(found(&disk, &format!("cut at {cut}, zeros {zeros}")));
        }
    }
    assert!(numbers.len() > 1, "recovered after truncation: {numbers:?}");
}

#[test]
fn bit_flip_at_every_byte() {
    let disk = written(3, 3);
    disk.settle();
    let (image, name) = (disk.image(), newest(&disk));
    let length = disk.bytes(Dir::Wal, &name).expect("the segment exists").len();
    for at in 0..length {
        disk.restore(&image);
        disk.flip(Dir::Wal, &name, at, 1 << (at % 8));
        found(&disk, &format!("a bit at {at}"));
    }
}

#[test]
fn power_losses() {
    let mut numbers = std::collections::BTreeSet::new();
    for seed in 0..400 {
        let disk = written(9, 5);
        disk.power_loss_seeded(seed);
        let number =
            found(&disk, &format!("power loss {seed}")).expect("the server starts after a power loss");
        let number: u32 = String::from_utf8(number.expect("five were synced"))
            .unwrap()
            .parse()
            .unwrap();
        assert!(
            number >= 4,
            "a synced transaction was lost, seed {seed}: {number}"
        );
        numbers.insert(number);
    }
    assert!(numbers.len() > 2, "different losses: {numbers:?}");
}
