//! The bytes of the file and of the messages. A renamed or reordered field changes them.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use tempfile::TempDir;

use crate::file::{self, RaftFile};
use crate::image::Image;
use crate::link::frame;
use crate::message::{Call, Notice};
use crate::{Error, FILE_NAME};

const COPY: &[u8] = include_bytes!("../../testdata/copy-v1.bin");
const SLOT_BYTES: usize = 131_072;

fn golden_file() -> Vec<u8> {
    [COPY, &vec![0; SLOT_BYTES - COPY.len()]].concat().repeat(2)
}

fn golden() -> (TempDir, File, Image) {
    let dir = tempfile::tempdir().unwrap();
    let file = File::create(dir.path().join(FILE_NAME)).unwrap();
    file.write_all_at(&golden_file(), 0).unwrap();
    let image = read(&dir).unwrap();
    (dir, file, image)
}

fn read(dir: &TempDir) -> Result<Image, Error> {
    Ok(file::read(dir.path())?.unwrap().0)
}

#[test]
fn the_file_matches_its_golden_bytes() {
    let (dir, _, image) = golden();
    RaftFile::open(dir.path(), &image, None).unwrap();
    assert!(fs::read(dir.path().join(FILE_NAME)).unwrap() == golden_file());
}

#[test]
fn the_messages_match_their_golden_bytes() {
    for line in include_str!("../../testdata/calls-v1.jsonl").lines() {
        assert_eq!(
            str::from_utf8(&frame(&serde_json::from_str::<Call>(line).unwrap())[5..]),
            Ok(line)
        );
    }
    for line in include_str!("../../testdata/notices-v1.jsonl").lines() {
        assert_eq!(
            str::from_utf8(&frame(&serde_json::from_str::<Notice>(line).unwrap())[5..]),
            Ok(line)
        );
    }
}

#[test]
fn a_status_without_a_format_has_format_6() {
    let format = |line| match serde_json::from_str(line).unwrap() {
        Notice::Gossip(gossip) => Some(gossip.status?.format.0),
        Notice::Reply(..) => None,
    };
    let lines = include_str!("../../testdata/notices-v1.jsonl").lines();
    assert_eq!(Vec::from_iter(lines.filter_map(format)), [6, 7]);
}

#[test]
fn a_damaged_byte_never_brings_back_an_older_vote() {
    let (dir, file, image) = golden();
    let mut older = image.clone();
    older.raft.as_mut().unwrap().vote.term -= 1;
    RaftFile::open(dir.path(), &older, Some(0))
        .unwrap()
        .write(&image)
        .unwrap();
    for (position, byte) in COPY.iter().enumerate() {
        let put = |slot: usize, byte: u8| {
            file.write_all_at(&[byte], (slot * SLOT_BYTES + position) as u64)
                .unwrap()
        };
        put(0, byte ^ 1);
        assert_eq!(read(&dir).unwrap(), image, "byte {position}");
        put(1, byte ^ 1);
        assert!(matches!(read(&dir), Err(Error::Damaged(_))), "byte {position}");
        put(0, *byte);
        assert_eq!(read(&dir).unwrap(), image, "byte {position}");
        put(1, *byte);
    }
}

#[test]
fn a_torn_write_leaves_the_old_image_and_a_start_repairs_the_file() {
    let (dir, file, image) = golden();
    let older = Image {
        raft: None,
        ..image.clone()
    };
    RaftFile::open(dir.path(), &older, Some(0)).unwrap();
    for length in 0..COPY.len() {
        file.write_all_at(&COPY[..length], 0).unwrap();
        assert_eq!(read(&dir).unwrap(), older);
    }
    file.write_all_at(COPY, 0).unwrap();
    assert_eq!(read(&dir).unwrap(), image);
    file.set_len(SLOT_BYTES as u64 + 9).unwrap();
    RaftFile::open(dir.path(), &image, Some(0)).unwrap();
    assert!(fs::read(dir.path().join(FILE_NAME)).unwrap() == golden_file());
    file.set_len(0).unwrap();
    assert!(matches!(read(&dir), Err(Error::Damaged(_))));
}

#[test]
fn another_format_is_not_reported_as_damage() {
    // Byte 8 is the version, and byte 18 is in the first JSON key.
    for (position, byte, expected) in [(8, 2, "format version 2"), (18, b'm', "missing field `node`")] {
        let (dir, file, _) = golden();
        let mut copy = COPY[..COPY.len() - 4].to_vec();
        copy[position] = byte;
        copy.extend(crc32fast::hash(&copy).to_le_bytes());
        file.write_all_at(&copy, 0).unwrap();
        assert!(matches!(read(&dir), Err(Error::Io(error)) if error.to_string().contains(expected)));
    }
}
