//! The data of an operation. It follows from the operation's number, so a replay can be checked without a copy.

use idem_harness::rng::Rng;

/// One day, so that no record expires during a run.
pub(crate) const TTL_MS: &[u8] = b"86400000";

/// A duplicate is another attempt, so it has another owner.
pub(crate) const DUPLICATE_OWNER: &[u8; 32] = b"00000000000000000000000000000000";

const RESULT_BYTES: usize = 1024;

/// One request about an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// Acquires a new key.
    Begin,
    /// Stores the result.
    Complete,
    /// Fetches the result, as a duplicate does.
    Replay,
}

/// The fingerprint and the owner have the sizes that our libraries send.
pub(crate) struct Operation {
    pub(crate) key: Vec<u8>,
    pub(crate) fingerprint: Vec<u8>,
    pub(crate) owner: Vec<u8>,
    pub(crate) result: Vec<u8>,
}

impl Operation {
    /// Different seeds give different first draws, so no two operations share a key.
    pub(crate) fn new(number: u64) -> Operation {
        let mut rng = Rng::new(number);
        Operation {
            key: [b"order:".as_slice(), &random_hex(&mut rng, 32)].concat(),
            fingerprint: random_hex(&mut rng, 64),
            owner: random_hex(&mut rng, 32),
            result: random_bytes(&mut rng, RESULT_BYTES),
        }
    }
}

fn random_bytes(rng: &mut Rng, count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    for chunk in bytes.chunks_exact_mut(8) {
        chunk.copy_from_slice(&rng.next().to_le_bytes());
    }
    bytes
}

fn random_hex(rng: &mut Rng, digits: usize) -> Vec<u8> {
    let bytes = random_bytes(rng, digits / 2);
    let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    nibbles
        .map(|nibble| b"0123456789abcdef"[usize::from(nibble)])
        .collect()
}
