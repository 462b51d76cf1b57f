//! The data of an operation. It follows from the operation's number, so a replay can be checked without a copy.

use std::time::Duration;

use idem_harness::rng::Rng;

/// A duplicate is another attempt, so it has another owner.
pub(crate) const DUPLICATE_OWNER: &[u8; 32] = b"00000000000000000000000000000000";

/// No record with this retention expires during a run.
pub(crate) const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The steps of a new operation.
pub(crate) const WRITE: &[Step] = &[Step::Begin, Step::Complete];

/// One request about an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// Acquires a new key.
    Begin,
    /// A second BEGIN, which finds the key pending.
    Duplicate,
    /// Stores the result.
    Complete,
    /// A second BEGIN, which fetches the result.
    Replay,
}

/// The fingerprint and the owner have the sizes that our libraries send.
pub(crate) struct Operation {
    pub(crate) key: [u8; 38],
    pub(crate) fingerprint: [u8; 64],
    pub(crate) owner: [u8; 32],
    /// Only some steps need the result, so it is drawn on demand.
    result_rng: Rng,
    result_bytes: usize,
}

impl Operation {
    /// Different seeds give different first draws, so no two operations share a key.
    pub(crate) fn new(number: u64, result_bytes: usize) -> Operation {
        let mut rng = Rng::new(number);
        let mut key = [0; 38];
        let (prefix, id) = key.split_at_mut(6);
        prefix.copy_from_slice(b"order:");
        id.copy_from_slice(&random_hex::<32>(&mut rng));
        Operation {
            key,
            fingerprint: random_hex(&mut rng),
            owner: random_hex(&mut rng),
            result_rng: rng,
            result_bytes,
        }
    }

    /// Random bytes, which no system can compress.
    pub(crate) fn result(&self) -> Vec<u8> {
        let (mut bytes, mut rng) = (Vec::with_capacity(self.result_bytes + 8), self.result_rng.clone());
        while bytes.len() < self.result_bytes {
            bytes.extend_from_slice(&rng.next().to_le_bytes());
        }
        bytes.truncate(self.result_bytes);
        bytes
    }
}

fn random_hex<const DIGITS: usize>(rng: &mut Rng) -> [u8; DIGITS] {
    let mut digits = [0; DIGITS];
    for chunk in digits.as_chunks_mut::<16>().0 {
        for (pair, byte) in chunk
            .as_chunks_mut::<2>()
            .0
            .iter_mut()
            .zip(rng.next().to_le_bytes())
        {
            pair.copy_from_slice(
                &[byte >> 4, byte & 15].map(|nibble| b"0123456789abcdef"[usize::from(nibble)]),
            );
        }
    }
    digits
}
