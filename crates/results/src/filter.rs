//! A binary fuse filter in which a flipped bit cannot cause a miss.
//!
//! xorf builds the filter. A key is present if three cells XOR to its fingerprint. Each cell gives one of its 16 bits to
//! odd parity, which also exposes zeroed memory. xorf's own lookup does not reveal the cells.

use idem_protocol::cursor::{Cursor, Short};
use xorf::BinaryFuse16;

/// One absent key in 32,768 passes a filter.
const FINGERPRINT_MASK: u16 = 0x7fff;

/// The default has no cells, and may contain every key.
#[derive(Default)]
pub(crate) struct Filter {
    /// Two copies of the seed, the length of a segment, and the number of cells in which a lookup can begin.
    pub(crate) shapes: [[u64; 3]; 2],
    pub(crate) cells: Box<[u16]>,
}

impl Filter {
    /// `hashes` must be distinct. Returns `None` if the construction fails, or if xorf has changed its layout.
    pub(crate) fn build(hashes: &[u64]) -> Option<Filter> {
        let built = BinaryFuse16::try_from(hashes).ok()?;
        let (shape, mut cells) = (built.descriptor, built.fingerprints);
        for cell in &mut cells {
            *cell ^= u16::from(!is_odd(*cell)) << 15;
        }
        let shapes = [[
            shape.seed,
            shape.segment_length.into(),
            shape.segment_count_length.into(),
        ]; 2];
        Some(Filter { shapes, cells }).filter(|filter| hashes.iter().all(|hash| filter.may_contain(*hash)))
    }

    pub(crate) fn may_contain(&self, hash: u64) -> bool {
        self.sum(hash)
            .is_none_or(|(sum, print)| (sum ^ print) & FINGERPRINT_MASK == 0)
    }

    /// The XOR of a key's cells, and the key's fingerprint. `None` if the filter is damaged.
    #[expect(clippy::cast_possible_truncation, reason = "the fingerprint is the low bits")]
    fn sum(&self, hash: u64) -> Option<(u16, u16)> {
        let [seed, segment, starts] = Some(self.shapes[0]).filter(|shape| *shape == self.shapes[1])?;
        // MurmurHash3's finalizer.
        let round = |bits: u64, factor: u64| (bits ^ bits >> 33).wrapping_mul(factor);
        let mixed = [0xff51_afd7_ed55_8ccd, 0xc4ce_b9fe_1a85_ec53, 1]
            .into_iter()
            .fold(hash.wrapping_add(seed), round);
        let (first, mask) = (
            ((u128::from(mixed) * u128::from(starts)) >> 64) as u64,
            segment.checked_sub(1)?,
        );
        let cell = |number: u64, bits: u64| {
            self.cells
                .get((first.wrapping_add(segment.wrapping_mul(number)) ^ bits & mask) as usize)
                .filter(|cell| is_odd(**cell))
        };
        Some((
            cell(0, 0)? ^ cell(1, mixed >> 18)? ^ cell(2, mixed)?,
            (mixed ^ mixed >> 32) as u16,
        ))
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.extend(
            self.shapes
                .as_flattened()
                .iter()
                .flat_map(|field| field.to_le_bytes()),
        );
        out.extend(self.cells.iter().flat_map(|cell| cell.to_le_bytes()));
    }

    /// The filter takes the rest of `bytes`.
    pub(crate) fn read(bytes: &mut Cursor<'_>) -> Result<Filter, Short> {
        let mut shape = || Ok([bytes.u64()?, bytes.u64()?, bytes.u64()?]);
        let shapes = [shape()?, shape()?];
        let cells = bytes
            .rest()
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(u16::from_le_bytes)
            .collect();
        Ok(Filter { shapes, cells })
    }
}

fn is_odd(bits: u16) -> bool {
    bits.count_ones() % 2 == 1
}

#[cfg(test)]
mod tests {
    use super::Filter;

    #[test]
    fn overwritten_memory_causes_no_miss() {
        for fill in [0, u16::MAX] {
            let mut filter = Filter::build(&Vec::from_iter(0..1000)).unwrap();
            filter.cells[100..700].fill(fill);
            assert!((0..1000).all(|hash| filter.may_contain(hash)));
        }
    }

    #[test]
    fn few_absent_keys_pass() {
        for count in [0, 1, 100, 20_000] {
            let filter = Filter::build(&Vec::from_iter(0..count)).unwrap();
            let passed = (count..count + (1 << 18))
                .filter(|hash| filter.may_contain(*hash))
                .count();
            assert!(passed < 32, "{passed} with {count} keys");
        }
    }
}
