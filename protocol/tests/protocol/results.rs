//! The golden bytes of a result file's item and of a snapshot that refers to it.

use idem_protocol::idem::IdemState;
use idem_protocol::results::{FileId, Item, ListedFile, Reference};
use idem_protocol::snapshot::{SNAPSHOT_HEADER_BYTES, SnapshotItem, decode_file_list, encode_file_list};
use idem_protocol::wal::RawRecord;
use idem_protocol::{Deadline, Lsn, UnixMs};

use crate::support::golden::bytes;
use crate::support::values::{self, DEADLINE, TIME};

const KEY: &[u8] = b"order:1";

/// The id plus the offset wraps around.
const REFERENCE: Reference = Reference {
    file: FileId(0xffff_ffff_ffff_ff00),
    offset: 300,
    value_bytes: 115,
};

fn flipped(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..8 * bytes.len()).map(|bit| {
        let mut bytes = bytes.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        bytes
    })
}

#[test]
fn an_item_is_valid_only_intact_and_in_its_place() {
    let (golden, mut out) = (bytes("results", "item"), Vec::new());
    let item = Item {
        db: 3,
        key: KEY,
        deadline: Deadline::at(DEADLINE),
        value: &values::idem(IdemState::Completed, b"paid\r\n\x00\xff").encode(),
    };
    item.encode(REFERENCE.file, REFERENCE.offset, UnixMs::new(TIME), &mut out);
    assert_eq!(out, golden);
    assert_eq!(REFERENCE.item_bytes(KEY), golden.len() as u64);
    assert_eq!(Item::decode(&golden, 3, KEY, REFERENCE), Ok(item));

    assert!(flipped(&golden).all(|bytes| Item::decode(&bytes, 3, KEY, REFERENCE).is_err()));
    assert!((0..golden.len()).all(|end| Item::decode(&golden[..end], 3, KEY, REFERENCE).is_err()));
    for (db, key, reference) in [
        (2, KEY, REFERENCE),
        (3, b"order:2", REFERENCE),
        (
            3,
            KEY,
            Reference {
                offset: 0,
                ..REFERENCE
            },
        ),
        (
            3,
            KEY,
            Reference {
                file: FileId(1),
                ..REFERENCE
            },
        ),
        (
            3,
            KEY,
            Reference {
                value_bytes: 114,
                ..REFERENCE
            },
        ),
    ] {
        assert!(
            Item::decode(&golden, db, key, reference).is_err(),
            "{reference:?}"
        );
    }
}

#[test]
fn a_snapshot_ends_with_the_list_of_its_files() {
    let (golden, (_, full)) = (bytes("results", "snapshot"), values::snapshots().remove(0));
    let (mut header, mut trailer) = (full.header, full.trailer);
    (header.lists_files, trailer.databases) = (true, vec![(3, 1)]);
    let mut out = header.encode().to_vec();
    let item = SnapshotItem::Spilled {
        key: KEY,
        deadline: Deadline::at(DEADLINE + 1),
        reference: REFERENCE,
    };
    item.encode(Lsn::new(5000), UnixMs::new(TIME), 3, &mut out);
    trailer.encode(&mut out);
    out.extend(crc32fast::hash(&out).to_le_bytes());
    let file = ListedFile {
        id: REFERENCE.file,
        bytes: 300 + REFERENCE.item_bytes(KEY),
        last_deadline: Deadline::at(DEADLINE),
    };
    let offset = out.len();
    encode_file_list(&[file], offset as u64, &mut out);
    assert_eq!(out, golden);

    let raw = RawRecord::parse(&golden[SNAPSHOT_HEADER_BYTES..]).unwrap();
    assert_eq!(
        format!("{:?}", SnapshotItem::decode(&raw).unwrap()),
        format!("{item:?}")
    );
    assert!(raw.decode().is_err(), "a log has no references");
    assert_eq!(
        decode_file_list(&golden[offset..], offset as u64),
        Some(vec![file])
    );
    assert!(flipped(&golden[offset..]).all(|list| decode_file_list(&list, offset as u64).is_none()));
}
