//! After truncation, corruption or power loss, recovery finds all of an EXEC or none of it.
//!
//! Method: a node writes to the simulated disk through the real batch and writer. Each EXEC stores one number under
//! four keys of three types in two databases. The test then damages the disk and recovers. If the verdict allows a
//! start, the four keys must agree.

use idem_engine::keyspace::ValueRef;
use idem_engine::{Log, NoHost, Request, Session};
use idem_protocol::UnixMs;
use idem_protocol::idem::IdemRecord;
use idem_protocol::resp::Args;
use idem_protocol::wal::SEGMENT_HEADER_BYTES;
use idem_wal::recovery::{Opened, VerifyOptions, open, verify_log};
use idem_wal::storage::Dir;
use idem_wal::storage::sim::{SimDisk, SimStorage};

use crate::simulated::{DiskLog, Replay, node, open_params};

fn start(storage: &SimStorage) -> Opened<SimStorage> {
    let options = VerifyOptions {
        retain_tail: true,
        ..VerifyOptions::default()
    };
    open(
        storage,
        verify_log(storage, &options, &mut Replay(node())),
        open_params(),
    )
    .expect("a new directory opens")
}

impl Replay {
    fn string(&self, db: u8, key: &[u8]) -> Option<&[u8]> {
        match self.0.keyspace().get(db, key)?.value() {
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
    let mut log = DiskLog::new(storage, batch);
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
        let mut group = log.inner.batch.take(Vec::new()).expect("there are records");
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
    let image = disk.image();
    let name = newest(&disk);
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
    let image = disk.image();
    let name = newest(&disk);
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
        let disk = written(7 + u32::from(seed % 2 == 0) * 2, 5);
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
