//! The header of a cell: the offsets of its fields, and its flags.

pub(super) const DEADLINE_AT: usize = 0;
pub(super) const INDEX_AT: usize = 8;
pub(super) const KEY_BYTES_AT: usize = 12;
pub(super) const VALUE_BYTES_AT: usize = 16;
pub(super) const FLAGS_AT: usize = 20;
pub(super) const HEADER_BYTES: usize = 21;

/// Flag: the value is a well-formed stored IDEM record.
pub(super) const FLAG_IDEM: u8 = 1;
/// Flag: the value is a hash.
pub(super) const FLAG_HASH: u8 = 2;
/// Flag: the cell is in use. Defragmentation skips cells without it.
pub(super) const FLAG_ENTRY: u8 = 4;
/// Flag: the IDEM record is pending.
pub(super) const FLAG_PENDING: u8 = 8;
/// The next three bits of the flags hold the wheel level.
pub(super) const LEVEL_SHIFT: u32 = 4;
pub(super) const LEVEL_MASK: u8 = 0x70;
/// Flag: the completed IDEM record is an item of a result file.
pub(super) const FLAG_ITEM: u8 = 0x80;

pub(super) fn is_item(cell: &[u8]) -> bool {
    cell[FLAGS_AT] & FLAG_ITEM != 0
}

pub(super) fn read_u64(cell: &[u8], at: usize) -> u64 {
    u64::from_ne_bytes(*cell[at..].first_chunk().expect("a cell has its whole header"))
}

pub(super) fn read_u32(cell: &[u8], at: usize) -> u32 {
    u32::from_ne_bytes(*cell[at..].first_chunk().expect("a cell has its whole header"))
}

pub(super) fn put_u64(cell: &mut [u8], at: usize, value: u64) {
    cell[at..at + 8].copy_from_slice(&value.to_ne_bytes());
}

pub(super) fn put_u32(cell: &mut [u8], at: usize, value: u32) {
    cell[at..at + 4].copy_from_slice(&value.to_ne_bytes());
}
