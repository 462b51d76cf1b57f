//! Goal: no decoder panics, accepts a non-canonical encoding, or misses a bit flip under a checksum.
//!
//! Method: truncate each golden vector at every byte, flip every bit, and write boundary lengths at every offset.
//! Decode each mutation with its original checksums, and again with recomputed ones to reach the layout checks.

use crate::support::formats::{FORMATS, Format, fix_record_crc};
use idem_protocol::snapshot::SnapshotTrailer;
use idem_protocol::wal::{Opcode, RECORD_HEADER_BYTES};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

/// Decodes the input as every format, with original and recomputed checksums.
fn try_all(input: &[u8]) {
    for format in &FORMATS {
        try_both(format, input);
    }
    let _ = SnapshotTrailer::decode(input);
    crate::results::decode_with_valid_crc(input);
    // Also decode the input as a record body, with every known opcode and some unknown ones.
    let mut record = vec![0; RECORD_HEADER_BYTES];
    record.extend_from_slice(input);
    for opcode in Opcode::ALL
        .into_iter()
        .map(Opcode::to_byte)
        .chain([0, 9, 31, 33, 54, 65, 255])
    {
        record[22] = opcode;
        fix_record_crc(&mut record);
        let accepted = FORMATS[2].try_read(&record);
        assert!(
            !accepted || Opcode::from_byte(opcode).is_some(),
            "accepted an unknown opcode"
        );
    }
}

fn try_both(format: &Format, input: &[u8]) {
    format.try_read(input);
    let mut fixed = input.to_vec();
    (format.fix_crcs)(&mut fixed);
    format.try_read(&fixed);
}

#[test]
fn truncated_at_every_byte() {
    for format in &FORMATS {
        for vector in format.vectors() {
            // The decoders ignore a segment's second header copy and a frame's padding.
            let needed = (format.covered)(&vector.bytes).end;
            for cut in 0..vector.bytes.len() {
                let accepted = format.try_read(&vector.bytes[..cut]);
                assert!(
                    !accepted || cut >= needed && needed > 0,
                    "{} [{}] cut at {cut}",
                    format.file,
                    vector.name
                );
                try_both(format, &vector.bytes[..cut]);
            }
        }
    }
}

#[test]
fn every_bit_flipped() {
    for format in &FORMATS {
        for vector in format.vectors() {
            let covered = (format.covered)(&vector.bytes);
            for at in 0..vector.bytes.len() {
                for bit in 0..8 {
                    let mut flipped = vector.bytes.clone();
                    flipped[at] ^= 1 << bit;
                    let accepted = format.try_read(&flipped);
                    assert!(
                        !(accepted && covered.contains(&at)),
                        "{} [{}] byte {at} bit {bit}",
                        format.file,
                        vector.name
                    );
                    // Skip the second half of a segment's header page, which the decoder ignores.
                    if at < 2048 {
                        try_both(format, &flipped);
                    }
                }
            }
        }
    }
}

#[test]
fn hostile_lengths_at_every_offset() {
    for format in &FORMATS {
        for vector in format.vectors() {
            let size = vector.bytes.len().min(1024);
            for at in 0..size {
                let left = u32::try_from(vector.bytes.len() - at).unwrap();
                let near = [4, 5, 8, 24, 32].map(|less| left.saturating_sub(less));
                let lengths = [
                    0,
                    1,
                    left - 1,
                    left,
                    left + 1,
                    1 << 31,
                    (1 << 31) - 1,
                    u32::MAX - 1,
                    u32::MAX,
                ];
                for length in lengths.into_iter().chain(near) {
                    let mut changed = vector.bytes.clone();
                    let end = (at + 4).min(changed.len());
                    changed[at..end].copy_from_slice(&length.to_le_bytes()[..end - at]);
                    try_both(format, &changed);
                }
                for value in [0, 1 << 48, 1 << 63, (1 << 56) - 1, u64::MAX - 1, u64::MAX] {
                    let mut changed = vector.bytes.clone();
                    let end = (at + 8).min(changed.len());
                    changed[at..end].copy_from_slice(&value.to_le_bytes()[..end - at]);
                    try_both(format, &changed);
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 3000, rng_seed: RngSeed::Fixed(0x1de_0002), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn random_bytes(input in prop::collection::vec(any::<u8>(), 0..400)) {
        try_all(&input);
    }

    /// Small byte values often form plausible lengths and counts.
    #[test]
    fn small_bytes(input in prop::collection::vec(prop_oneof![Just(0u8), 1..6u8, Just(255)], 0..120)) {
        try_all(&input);
    }

    #[test]
    fn valid_prefixes_with_random_suffixes(
        which in any::<prop::sample::Index>(), cut in any::<prop::sample::Index>(),
        end in prop::collection::vec(any::<u8>(), 0..80)
    ) {
        let format = which.get(&FORMATS);
        for vector in format.vectors() {
            let mut input = vector.bytes[..cut.index(vector.bytes.len())].to_vec();
            input.extend_from_slice(&end);
            try_both(format, &input);
        }
    }
}
