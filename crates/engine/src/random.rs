//! A non-cryptographic random number generator (splitmix64) for eviction sampling and the ids of Seals.
//!
//! The node seeds it from its hash seed, so a test with the same seed sees the same choices. Replay does not depend on
//! it.

#[derive(Clone, Copy, Debug)]
pub(crate) struct Random(u64);

/// The golden ratio in 64 bits. It is odd, so the counter has the full period.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

impl Random {
    /// Folds the seed into 64 bits, so that the output does not reveal the seed.
    pub(crate) fn seeded(words: [u64; 4]) -> Self {
        Random(words.into_iter().fold(0, |state, word| mix(state ^ word)))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(STEP);
        mix(self.0)
    }
}

/// A bijective mixer: every output bit depends on every input bit.
const fn mix(bits: u64) -> u64 {
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {

    use super::Random;

    #[test]
    fn the_seed_determines_the_stream() {
        let stream = |seed| {
            let mut random = Random::seeded(seed);
            std::array::from_fn::<u64, 8, _>(|_| random.next())
        };
        assert_eq!(stream([1, 2, 3, 4]), stream([1, 2, 3, 4]));
        for other in [[0, 0, 0, 0], [2, 1, 3, 4], [1, 2, 3, 5]] {
            assert_ne!(stream([1, 2, 3, 4]), stream(other));
        }
    }

    /// Each bit is set in about half of the numbers.
    #[test]
    fn bits_are_unbiased() {
        let mut random = Random::seeded([9, 9, 9, 9]);
        let mut set = [0_u32; 64];
        for _ in 0..4096 {
            let number = random.next();
            for (bit, count) in set.iter_mut().enumerate() {
                *count += u32::try_from(number >> bit & 1).unwrap();
            }
        }
        assert!(set.iter().all(|count| (1850..=2250).contains(count)), "{set:?}");
    }
}
