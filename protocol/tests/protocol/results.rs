//! The golden bytes of a result file and of a snapshot that lists it, and their decoders under damage.

use idem_protocol::idem::IdemState;
use idem_protocol::results::{
    Bucket, FileBuilder, FileId, FileOp, Item, ListedFile, Place, decode_counts, decode_keys,
};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::RawRecord;
use idem_protocol::{Deadline, Lsn, UnixMs};

use crate::support::golden::bytes;
use crate::support::values::{self, DEADLINE, FILE, TIME};

/// Every flipped bit and every truncation.
fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let flipped = (0..8 * bytes.len()).map(|bit| {
        let mut bytes = bytes.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        bytes
    });
    flipped.chain((0..bytes.len()).map(|end| bytes[..end].to_vec()))
}

fn item<'a>(number: u64, db: u8, key: &'a [u8], value: &'a [u8]) -> Item<'a> {
    Item {
        position: 4000 + number,
        time: UnixMs::new(TIME),
        db,
        key,
        deadline: Deadline::at(DEADLINE - number),
        value,
    }
}

fn build(items: &[Item<'_>]) -> (ListedFile, Vec<u8>) {
    let (mut builder, mut ops, mut out) = (FileBuilder::default(), Vec::new(), Vec::new());
    items.iter().for_each(|item| _ = builder.push(item, &mut ops));
    let file = builder.finish(FILE, &mut ops);
    for op in ops {
        let FileOp::Write { first, offset, bytes } = op else {
            panic!("{op:?}")
        };
        assert_eq!((first, offset), (4000, out.len() as u64));
        out.extend(bytes);
    }
    (file, out)
}

fn small_file() -> (ListedFile, Vec<u8>) {
    let value = values::idem(IdemState::Completed, b"paid\r\n\x00\xff").encode();
    build(&[item(0, 3, b"order:1", &value), item(1, 0, b"order:2", &value)])
}

/// Passes `input` to each decoder as a block or a list with a valid CRC.
pub(crate) fn decode_with_valid_crc(input: &[u8]) {
    let mut name = Vec::new();
    FILE.put(&mut name);
    let crc = crc32fast::hash(&[&name[..], &[0; 8], input].concat());
    let block = [input, &crc.to_le_bytes()].concat();
    let _ = decode_keys(FILE, 0, &block);
    assert!(decode_counts(FILE, 0, &block).is_some() || !input.is_empty());
    let _ = FileId::parse(&String::from_utf8_lossy(input));
}

#[test]
fn each_part_of_a_file_is_valid_only_intact_and_in_its_place() {
    let (file, golden) = small_file();
    assert_eq!(golden, bytes("results", "file"));
    assert_eq!(
        FileId::parse("00000000000000004968-1122334455667788-26.res"),
        Some(FILE)
    );
    let from = |offset: u64| &golden[usize::try_from(offset).unwrap()..];
    let start = |block| {
        usize::from(u16::from_le_bytes(
            *from(file.directory_offset(block)).first_chunk().unwrap(),
        ))
    };
    let [keys, counts] = [0, 1].map(|block| &golden[start(block)..start(block + 1)]);

    let entries = decode_keys(FILE, 0, keys).unwrap();
    assert_eq!(entries.len(), 2);
    for entry in entries {
        let bytes = &from(entry.offset)[..usize::try_from(entry.item_bytes()).unwrap()];
        let item = Item::parse(bytes).unwrap();
        assert_eq!(
            (item.db, item.key, item.position, item.deadline),
            (entry.db, entry.key, entry.position, entry.deadline)
        );
        assert!(damaged(bytes).all(|bytes| Item::parse(&bytes).is_err()));
    }
    let expected = vec![(Bucket::of(0, b"order:2"), 1), (Bucket::of(3, b""), 1)];
    assert_eq!(decode_counts(FILE, 1, counts), Some(expected));
    assert_eq!(decode_keys(FILE, 1, keys), None);
    assert_eq!(decode_keys(FileId { nonce: 1, ..FILE }, 0, keys), None);
    assert!(damaged(keys).all(|block| decode_keys(FILE, 0, &block).is_none()));
    assert!(damaged(counts).all(|block| decode_counts(FILE, 1, &block).is_none()));
    damaged(&keys[..keys.len() - 4]).for_each(|block| decode_with_valid_crc(&block));
}

/// The list holds the file's checksum. The 129th item has exactly 256 KiB.
#[test]
fn a_key_block_ends_at_either_limit() {
    let large = vec![0; (256 << 10) - 41];
    let items = (0..130).map(|number| item(number, 0, b"k", if number == 128 { &large } else { b"v" }));
    let ((file, _), mut out) = (build(&Vec::from_iter(items)), Vec::new());
    file.put(&mut out);
    assert_eq!((file.blocks, out), (3, bytes("results", "list-of-three-blocks")));
}

#[test]
fn a_snapshot_begins_with_the_list_of_its_files() {
    let ((file, _), (_, full)) = (small_file(), values::snapshots().remove(0));
    let (header, mut trailer) = (full.header, full.trailer);
    trailer.databases.clear();
    let mut out = header.encode().to_vec();
    let [first, last] = [5, 99].map(|slot| Bucket::new(slot).unwrap());
    let place = Place::new(4000, UnixMs::new(TIME), Deadline::at(DEADLINE));
    for item in [
        SnapshotItem::File(file),
        SnapshotItem::Tombstone(place, Bucket::of(3, b"")),
        SnapshotItem::Hidden {
            first,
            last,
            below: 4500,
        },
    ] {
        let at = out.len();
        item.encode(Lsn::new(5000), UnixMs::new(TIME), 0, &mut out);
        let raw = RawRecord::parse(&out[at..]).unwrap();
        assert_eq!(
            format!("{:?}", SnapshotItem::decode(&raw).unwrap()),
            format!("{item:?}")
        );
        assert!(raw.decode().is_err(), "a log has no such record");
        for body in damaged(raw.body) {
            assert!(
                SnapshotItem::decode(&RawRecord { body: &body, ..raw }).is_err()
                    || body.len() == raw.body.len()
            );
        }
    }
    trailer.encode(&mut out);
    out.extend(crc32fast::hash(&out).to_le_bytes());
    assert_eq!(out, bytes("results", "snapshot"));
}
