//! Inputs with valid checksums that the decoders must reject, above all a completion without its deadline.

use crate::support::formats::{FORMATS, fix_record_crc};
use crate::support::golden::bytes;
use crate::support::owned::Owned;
use crate::support::values;
use idem_protocol::cursor::TEXT_BYTES_MAX;
use idem_protocol::idem::{IdemError, IdemRecord, IdemState};
use idem_protocol::limit::LimitRecord;
use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::wal::{BodyError, HeaderError, Opcode, RawRecord, Record, RecordError};
use idem_protocol::{Lsn, UnixMs, repl};

/// Modifies a completion record, recomputes its checksum and decodes it.
fn transition(change: impl FnOnce(&mut Vec<u8>)) -> Result<Owned, BodyError> {
    let mut bytes = bytes("record", "idempotency-completed");
    change(&mut bytes);
    fix_record_crc(&mut bytes);
    RawRecord::parse(&bytes)
        .expect("the checksum is good")
        .decode()
        .map(Owned::of)
}

#[test]
fn rejects_a_completion_without_deadline_or_with_a_malformed_record() {
    // Key "order:1": its length at 24, the deadline at 35, the IDEM record at 43.
    let (deadline, record) = (35, 43);
    assert!(transition(|_| {}).is_ok());
    assert_eq!(
        transition(|bytes| bytes[deadline..record].fill(0)),
        Err(BodyError::NoDeadline)
    );
    assert!(transition(|bytes| bytes[deadline..record].copy_from_slice(&1u64.to_le_bytes())).is_ok());
    let cases: [(usize, u8, IdemError); 9] = [
        (record, b'X', IdemError::NotARecord),
        (record + 2, b'm', IdemError::NotARecord),
        (record + 3, 2, IdemError::Version(2)),
        (record + 4, 6, IdemError::State(6)),
        (
            record + 5,
            0,
            IdemError::Length {
                field: "fingerprint",
                length: 0,
            },
        ),
        (
            record + 5,
            129,
            IdemError::Length {
                field: "fingerprint",
                length: 129,
            },
        ),
        (
            record + 6,
            0,
            IdemError::Length {
                field: "owner",
                length: 0,
            },
        ),
        (
            record + 6,
            129,
            IdemError::Length {
                field: "owner",
                length: 129,
            },
        ),
        (
            record + 9,
            0x40,
            IdemError::Length {
                field: "result",
                length: 0x40_0008,
            },
        ),
    ];
    for (at, byte, error) in cases {
        assert_eq!(
            transition(|bytes| bytes[at] = byte),
            Err(BodyError::Idem(error)),
            "byte {at} = {byte}"
        );
    }
    // A result in a state without one, an extra byte, a missing byte, and a missing IDEM record.
    let result = IdemError::Length {
        field: "result",
        length: 8,
    };
    for state in [0, 2] {
        assert_eq!(
            transition(|bytes| bytes[record + 4] = state),
            Err(BodyError::Idem(result))
        );
    }
    let size = |found| Err(BodyError::Idem(IdemError::Size { expected: 115, found }));
    // Only the mark of a merge may follow the record.
    for after in [&[0][..], &[2], &[1, 1]] {
        assert_eq!(
            transition(|bytes| bytes.extend(after)),
            Err(BodyError::TrailingBytes)
        );
    }
    assert_eq!(transition(|bytes| bytes.truncate(bytes.len() - 1)), size(114));
    assert_eq!(transition(|bytes| bytes.truncate(record + 11)), size(11));
    assert_eq!(
        transition(|bytes| bytes.truncate(record)),
        Err(BodyError::Idem(IdemError::NotARecord))
    );
}

#[test]
fn rejects_a_kept_record_without_a_ttl() {
    let decodes = |ttl_ms: u64| {
        let header = b"IDM\x01\x04\x01\x01\x21\0\0\0fo";
        IdemRecord::decode(&[&header[..], &[0; 8], &ttl_ms.to_le_bytes(), &[0; 17]].concat()).is_ok()
    };
    assert!(decodes(1) && !decodes(0));
}

#[test]
fn validates_the_sub_records_of_a_transaction() {
    let vector = bytes("record", "transaction");
    // The last part ends with: deadline 8, IDEM header 11, fingerprint 1, owner 1.
    let deadline = vector.len() - 21;
    let read = |change: &dyn Fn(&mut [u8])| {
        let mut bytes = vector.clone();
        change(&mut bytes);
        fix_record_crc(&mut bytes);
        RawRecord::parse(&bytes).unwrap().decode().map(Owned::of)
    };
    assert!(read(&|_| {}).is_ok());
    assert_eq!(
        read(&|bytes| bytes[deadline..deadline + 8].fill(0)),
        Err(BodyError::NoDeadline)
    );
    let state = IdemError::State(9);
    assert_eq!(
        read(&|bytes| bytes[deadline + 12] = 9),
        Err(BodyError::Idem(state))
    );
    // Give the first sub-record an opcode that a transaction may not contain.
    for opcode in [Opcode::Transaction, Opcode::EpochStart, Opcode::Clock] {
        assert_eq!(
            read(&|bytes| bytes[28] = opcode.to_byte()),
            Err(BodyError::NotTransactional(opcode))
        );
    }
    assert_eq!(read(&|bytes| bytes[28] = 55), Err(BodyError::UnknownOpcode(55)));
    assert_eq!(read(&|bytes| bytes[24] = 5), Err(BodyError::TrailingBytes));
    assert_eq!(read(&|bytes| bytes[24] = 0), Err(BodyError::EmptyList));
}

#[test]
fn rejects_wrong_list_counts() {
    let (name, count) = ("hash-put", 24 + 4 + 4 + 8);
    let vector = bytes("record", name);
    assert_eq!(
        vector[count..count + 4],
        2u32.to_le_bytes(),
        "{name}: wrong offset of the count"
    );
    for (declared, error) in [(0, "empty"), (1, "left"), (3, "early"), (u32::MAX, "early")] {
        let mut bytes = vector.clone();
        bytes[count..count + 4].copy_from_slice(&declared.to_le_bytes());
        fix_record_crc(&mut bytes);
        let found = RawRecord::parse(&bytes)
            .unwrap()
            .decode()
            .map(Owned::of)
            .unwrap_err();
        assert!(
            found.to_string().contains(error),
            "{name} with count {declared}: {found}"
        );
    }
}

#[test]
fn rejects_a_hash_above_its_limit() {
    use idem_protocol::wal::{HASH_BYTES_MAX, PackedHash};

    let value = [b'v'; HASH_BYTES_MAX];
    let pack = |bytes: usize| PackedHash::pack([(&b""[..], &value[..bytes])]);
    let mut largest = pack(HASH_BYTES_MAX - 12).unwrap();
    assert_eq!(
        PackedHash::decode(&largest).unwrap().bytes().len(),
        HASH_BYTES_MAX
    );
    assert_eq!(pack(HASH_BYTES_MAX - 11), None);
    // The value gets one more byte.
    largest[8] += 1;
    largest.push(b'v');
    assert_eq!(PackedHash::decode(&largest), Err(BodyError::LargeHash));
}

/// A start moves files into this directory.
#[test]
fn rejects_a_pending_change_that_leads_out_of_diverged() {
    use idem_protocol::control::{Control, PendingChange};

    for name in ["", "..", "1-73/../..", "/tmp"] {
        let control = Control {
            pending_change: PendingChange::Install {
                old_log: name.to_owned(),
            },
            ..Control::default()
        };
        assert_eq!(
            Control::decode(&control.encode()),
            Err(HeaderError::Damaged),
            "{name}"
        );
    }
}

#[test]
fn record_errors_report_the_sizes() {
    let vector = bytes("record", "string-put");
    let short = |needed, found| Err(RecordError::Short { needed, found });
    let parse = |bytes: &[u8]| RawRecord::parse(bytes).map(|raw| raw.lsn);
    assert_eq!(parse(&[]), short(24, 0));
    assert_eq!(parse(&vector[..23]), short(24, 23));
    assert_eq!(parse(&vector[..40]), short(vector.len() as u64, 40));
    let with_length = |length: u32| [&length.to_le_bytes()[..], &vector[4..]].concat();
    let limit = 512u32 << 20;
    assert_eq!(
        parse(&with_length(limit - 24)),
        short(u64::from(limit), vector.len())
    );
    assert_eq!(
        parse(&with_length(limit - 23)),
        Err(RecordError::TooLong(u64::from(limit) + 1))
    );
    assert_eq!(
        parse(&with_length(u32::MAX)),
        Err(RecordError::TooLong((1 << 32) + 23))
    );
    assert!(matches!(parse(&with_length(0)), Err(RecordError::Crc { .. })));
    // A record at the maximum lsn parses, but its end overflows.
    let last = Owned::Clock.encode(Lsn::MAX, UnixMs::ZERO, 0);
    assert_eq!(RawRecord::parse(&last).unwrap().checked_end(), None);
}

#[test]
fn reports_other_formats_and_treats_version_0_as_damage() {
    for (file, name) in [
        ("segment-header", "successor"),
        ("snapshot", "full"),
        ("control", "replica"),
    ] {
        let format = FORMATS.iter().find(|format| format.file == file).unwrap();
        let read = |bytes: &[u8]| match file {
            "segment-header" => idem_protocol::wal::SegmentHeader::decode(bytes).map(|_| ()),
            "snapshot" => idem_protocol::snapshot::SnapshotHeader::decode(bytes).map(|_| ()),
            _ => idem_protocol::control::Control::decode(bytes).map(|_| ()),
        };
        let newer = idem_protocol::wal::FORMAT_VERSION + 1;
        for (version, expected) in [
            (0, HeaderError::Damaged),
            (1, HeaderError::OtherFormat(1)),
            (5, HeaderError::OtherFormat(5)),
            (newer, HeaderError::OtherFormat(newer)),
            (u32::MAX, HeaderError::OtherFormat(u32::MAX)),
        ] {
            let mut bytes = bytes(file, name);
            bytes[8..12].copy_from_slice(&version.to_le_bytes());
            assert_eq!(
                read(&bytes),
                Err(HeaderError::Damaged),
                "{file}: the checksum is checked before the version"
            );
            (format.fix_crcs)(&mut bytes);
            assert_eq!(read(&bytes), Err(expected), "{file} of version {version}");
        }
    }
}

#[test]
fn rejects_times_above_48_bits() {
    let heartbeat = bytes("link", "heartbeat");
    let with = |ms: u64| [&heartbeat[..29], &ms.to_le_bytes(), &heartbeat[37..]].concat();
    assert!(repl::decode(&with(UnixMs::MAX.get())).is_ok());
    assert_eq!(
        repl::decode(&with(UnixMs::MAX.get() + 1)),
        Err(repl::ReplError::Body(7))
    );
    let mut trailer = Vec::new();
    values::snapshots()[0].1.trailer.encode(&mut trailer);
    let with = |ms: u64| [&trailer[8..36], &ms.to_le_bytes(), &trailer[44..]].concat();
    assert!(SnapshotTrailer::decode(&with(UnixMs::MAX.get())).is_ok());
    assert_eq!(
        SnapshotTrailer::decode(&with(1 << 48)),
        Err(BodyError::Time(1 << 48))
    );
}

#[test]
fn rejects_invalid_link_messages_after_five_bytes() {
    let decode =
        |length: u32, kind: u8| repl::decode(&[&length.to_le_bytes()[..], &[kind]].concat()).map(|_| ());
    assert_eq!(repl::decode(&[0; 4]), Err(repl::ReplError::Length(0)));
    assert_eq!(
        repl::decode(&u32::MAX.to_le_bytes()),
        Err(repl::ReplError::Length(u32::MAX))
    );
    for kind in [0, 14, 255] {
        assert_eq!(decode(9, kind), Err(repl::ReplError::Type(kind)));
    }
    for vector in crate::support::golden::load("link") {
        let (length, kind) = (u32::try_from(vector.bytes.len() - 4).unwrap(), vector.bytes[4]);
        assert_eq!(decode(length, kind), Ok(()), "[{}]", vector.name);
        // Only log data and the messages of Raft can have a megabyte.
        let variable = matches!(kind, 6 | 9);
        assert_eq!(decode(1 << 20, kind).is_ok(), variable, "[{}]", vector.name);
        assert_eq!(
            decode(1, kind).is_ok(),
            matches!(kind, 9 | 10),
            "[{}]",
            vector.name
        );
    }
}

#[test]
fn a_long_text_is_truncated_so_that_the_peer_accepts_it() {
    let (reason, mut bytes) = ("€".repeat(TEXT_BYTES_MAX), Vec::new());
    repl::encode(&repl::Message::FullResync { reason }, &mut bytes);
    let reason = "€".repeat(TEXT_BYTES_MAX / 3);
    assert_eq!(
        repl::decode(&bytes),
        Ok(Some((repl::Message::FullResync { reason }, bytes.len())))
    );
}

#[test]
fn a_decoded_record_borrows_its_bytes() {
    let bytes = bytes("record", "idempotency-completed");
    let raw = RawRecord::parse(&bytes).unwrap();
    let Ok(Record::IdempotencyPut { key, record, .. }) = raw.decode() else {
        panic!("opcode 53")
    };
    let inside = |part: &[u8]| bytes.as_ptr_range().contains(&part.as_ptr());
    assert!(inside(key) && inside(record.result));
    assert_eq!(record.state, IdemState::Completed);
    assert_eq!(IdemRecord::decode(&bytes[43..]), Ok(record));
}

/// A client can write these values with SET. LIMIT then replies WRONGTYPE.
#[test]
fn rejects_limit_records_that_no_call_can_write() {
    // Max at 5, window at 9, start at 13, count at 21, previous at 25; a bucket's level at 21.
    let cases: [(&str, usize, &[u8], bool); 25] = [
        ("fixed", 0, b"LMT", true),
        ("fixed", 2, b"t", false),
        ("fixed", 3, &[2], false),
        ("fixed", 4, &[1], true),
        ("fixed", 4, &[3], false),
        ("fixed", 5, &[0, 0, 0, 0], false),
        ("fixed", 5, &[9, 0, 0, 0], true),
        ("fixed", 5, &[8, 0, 0, 0], false),
        ("fixed", 5, &[0xff, 0xff, 0xff, 0x7f], true),
        ("fixed", 5, &[0, 0, 0, 0x80], false),
        ("fixed", 9, &[0, 0, 0, 0], false),
        ("fixed", 9, &[0xff; 4], true),
        ("fixed", 13, &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0, 0], true),
        ("fixed", 13, &[0, 0, 0, 0, 0, 0, 1, 0], false),
        ("fixed", 21, &[0, 0, 0, 0], false),
        ("fixed", 21, &[11, 0, 0, 0], false),
        ("fixed", 25, &[1, 0, 0, 0], false),
        ("sliding", 21, &[0, 0, 0, 0], false),
        ("sliding", 25, &[0xff, 0xff, 0xff, 0x7f], true),
        ("sliding", 25, &[0, 0, 0, 0x80], false),
        ("tokens", 5, &[0x41, 0x42, 0x0f, 0], false),
        ("tokens", 5, &[3, 0, 0, 0], false),
        ("tokens", 5, &[4, 0, 0, 0], true),
        ("tokens", 21, &[0, 0, 0xf0, 0x23, 0xf4, 0, 0, 0], true),
        ("tokens", 21, &[1, 0, 0xf0, 0x23, 0xf4, 0, 0, 0], false),
    ];
    for (name, at, change, accepted) in cases {
        let mut record = bytes("limit-record", name);
        record[at..at + change.len()].copy_from_slice(change);
        assert_eq!(
            LimitRecord::decode(&record).is_some(),
            accepted,
            "{name} with {change:?} at {at}"
        );
        for cut in 0..record.len() {
            assert_eq!(LimitRecord::decode(&record[..cut]), None, "{name}: {cut} bytes");
        }
        record.push(0);
        assert_eq!(LimitRecord::decode(&record), None, "{name}: a byte more");
    }
}
