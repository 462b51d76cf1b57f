//! A binary fuse filter in which a flipped bit cannot cause a miss.
//!
//! xorf builds the filter. A key is present if three cells XOR to its fingerprint. Each cell gives one of its 16 bits to
//! odd parity, which also exposes zeroed memory. xorf's own lookup does not reveal the cells.

use idem_protocol::cursor::{Cursor, Short};
use xorf::BinaryFuse16;

/// One absent key in 32,768 passes a filter.
const FINGERPRINT_MASK: u16 = 0x7fff;
const PARITY_BIT: u16 = !FINGERPRINT_MASK;
/// xorf takes the place of a key's second cell from the hash above this bit.
const SECOND_CELL_SHIFT: u32 = 18;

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
        let shape = built.descriptor;
        let mut cells = built.fingerprints;
        for cell in &mut cells {
            if !is_odd(*cell) {
                *cell ^= PARITY_BIT;
            }
        }
        let shapes = [[
            shape.seed,
            shape.segment_length.into(),
            shape.segment_count_length.into(),
        ]; 2];
        Some(Filter { shapes, cells }).filter(|filter| hashes.iter().all(|hash| filter.may_contain(*hash)))
    }

    pub(crate) fn may_contain(&self, hash: u64) -> bool {
        // A damaged filter may contain every key.
        self.matches(hash).unwrap_or(true)
    }

    /// Whether a key's cells XOR to its fingerprint. `None` if the filter is damaged.
    #[expect(clippy::cast_possible_truncation, reason = "the fingerprint is the low bits")]
    fn matches(&self, hash: u64) -> Option<bool> {
        let [shape, copy] = self.shapes;
        if shape != copy {
            return None;
        }
        let [seed, segment_cells, starts] = shape;
        let mixed = mix(hash.wrapping_add(seed));
        let first = ((u128::from(mixed) * u128::from(starts)) >> u64::BITS) as u64;
        let segment_mask = segment_cells.checked_sub(1)?;
        // The three cells lie in consecutive segments.
        let cell = |segment: u64, bits: u64| {
            let place = first.wrapping_add(segment_cells.wrapping_mul(segment)) ^ (bits & segment_mask);
            self.cells.get(place as usize).filter(|cell| is_odd(**cell))
        };
        let sum = cell(0, 0)? ^ cell(1, mixed >> SECOND_CELL_SHIFT)? ^ cell(2, mixed)?;
        let fingerprint = (mixed ^ (mixed >> u32::BITS)) as u16;
        Some((sum ^ fingerprint) & FINGERPRINT_MASK == 0)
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
        let (cells, _) = bytes.rest().as_chunks();
        let cells = cells.iter().copied().map(u16::from_le_bytes).collect();
        Ok(Filter { shapes, cells })
    }
}

/// MurmurHash3's finalizer, which xorf applies to each key.
fn mix(bits: u64) -> u64 {
    let fold = |bits: u64| bits ^ (bits >> 33);
    let bits = fold(bits).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let bits = fold(bits).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    fold(bits)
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
