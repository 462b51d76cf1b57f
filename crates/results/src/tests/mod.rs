//! A naive model of the files, which every test compares with a [`Reader`].

mod damage;
mod histories;
mod scale;
mod truncation;

use crate::{Fault, Params, Reader, Results, inspect};
use idem_protocol::results::*;
use idem_protocol::{Deadline, Lsn, UnixMs};
use idem_wal::storage::Dir;
use idem_wal::storage::sim::{SimDisk, SimStorage, SplitMix};
use std::collections::BTreeMap;

const UNLIMITED: Budget = Budget::UNLIMITED;

#[derive(Clone, Default)]
struct Model {
    files: BTreeMap<ListedFile, Vec<Stored>>,
    position: u64,
    nonce: u64,
    is_hiding: bool,
}

/// Two databases share each name.
fn key(number: usize) -> (u8, Box<[u8]>) {
    (
        u8::from(number % 2 == 1),
        format!("k{:04}", number / 2).as_bytes().into(),
    )
}

impl Model {
    /// The operations of one span. Each put has a key's number, a class and a length.
    fn seal(&mut self, puts: impl IntoIterator<Item = (usize, u8, usize)>) -> Vec<FileOp> {
        let (mut open, mut ops) = (BTreeMap::<u8, (FileBuilder, Vec<Stored>)>::new(), Vec::new());
        for (number, class, length) in puts {
            self.position += 1;
            let ((db, key), position) = (key(number), self.position);
            let time = UnixMs::new(0);
            let deadline = Deadline::at(1 << class);
            let value = vec![position.to_le_bytes()[0]; length];
            let (builder, items) = open.entry(class).or_default();
            builder.push(
                &Item {
                    position,
                    time,
                    db,
                    key: &key,
                    deadline,
                    value: &value,
                },
                &mut ops,
            );
            builder.hide(0..usize::from(self.is_hiding) * idem_protocol::results::Bucket::COUNT);
            let value = if length == 0 {
                Value::Lost
            } else {
                Value::Bytes(value)
            };
            items.push(Stored {
                db,
                key,
                place: Place { position, class },
                deadline,
                value,
            });
        }
        self.position += 1;
        let seal = Lsn::new(self.position);
        let nonce = self.nonce;
        let mut files = Vec::new();
        for (class, (builder, items)) in open {
            let file = builder.finish(FileId { class, seal, nonce }, &mut ops);
            self.files.insert(file, items);
            files.push(file);
        }
        ops.push(FileOp::Seal(files));
        ops
    }

    fn live(&self) -> Vec<ListedFile> {
        self.files.keys().copied().collect()
    }

    fn latest(&self, number: usize) -> Option<(FileId, &Stored)> {
        let (db, key) = key(number);
        let items = self
            .files
            .iter()
            .flat_map(|(file, items)| items.iter().map(|item| (file.id, item)));
        items
            .filter(|(_, item)| item.db == db && item.key == key)
            .max_by_key(|(_, item)| item.place.position)
    }

    /// Each of these keys has its exact answer.
    fn check(&self, reader: &Reader<SimStorage>, keys: impl IntoIterator<Item = usize>) {
        for number in keys {
            let (answer, faults) = lookup(reader, number);
            let latest = self.latest(number);
            assert_eq!(answer.items, Vec::from_iter(latest.map(|(_, item)| item.clone())));
            assert_eq!((answer.doubts, faults), (vec![], vec![]));
            if let Some((file, item)) = latest {
                assert!(reader.may_contain(item.db, &item.key, Lsn::new(file.seal.get() - 1)));
                assert!(!reader.may_contain(item.db, &item.key, reader.indexed()));
            }
        }
        assert!(reader.index_files() <= 40);
    }

    fn open(&self, disk: &SimDisk, params: Params) -> Results<SimStorage> {
        let inspection = inspect(&disk.storage(), &self.live(), params);
        assert_eq!(inspection.faults, []);
        Results::open(inspection).unwrap()
    }
}

fn params(hash_bits: u32, part_keys: usize) -> Params {
    Params {
        hash_key: [7; 16],
        hash_bits,
        part_keys,
    }
}

fn start(params: Params) -> (SimDisk, Model, Results<SimStorage>) {
    let disk = SimDisk::with_page_bytes(1024);
    let model = Model::default();
    let results = model.open(&disk, params);
    (disk, model, results)
}

fn lookup(reader: &Reader<SimStorage>, number: usize) -> (Answer, Vec<Fault>) {
    let ((db, key), mut faults) = (key(number), Vec::new());
    (
        reader.read(&Read::Key { db, key }, &mut { UNLIMITED }, &mut faults),
        faults,
    )
}

fn blocks(file: &ListedFile, select: Select) -> Read {
    Read::Blocks {
        file: Box::new(*file),
        range: (0, file.blocks),
        select,
    }
}

fn settle(results: &mut Results<SimStorage>) {
    assert!((0..100_000).any(|_| !results.maintain().unwrap()));
}
