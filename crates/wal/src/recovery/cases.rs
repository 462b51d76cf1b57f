//! The recovery table: a pure function from [`Evidence`] to a [`Row`].
//!
//! [`Evidence`] has one field per condition in the table, so a test can enumerate all inputs.

/// A row of the table, by its letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Row {
    /// Not a row: there is no log yet.
    New,
    /// A read failed.
    I,
    /// Other format, other cluster or node, unknown opcode.
    H,
    /// A required file is missing, misnamed or too short.
    G,
    /// Checksums are valid, but the contents contradict each other.
    J,
    /// Data that was durable is damaged or missing.
    F,
    /// Frames follow L, but none proves that the damaged data was durable.
    D,
    /// Clean mark at L, nothing after it.
    A,
    /// Clean mark at L, junk after it.
    C,
    /// No clean mark, nothing after L.
    B,
    /// No clean mark, junk after L.
    E,
}

impl Row {
    /// The rows in the order in which they are tried.
    pub const ORDER: [Row; 10] = [
        Row::I,
        Row::H,
        Row::G,
        Row::J,
        Row::F,
        Row::D,
        Row::A,
        Row::C,
        Row::B,
        Row::E,
    ];

    /// The letter; `N` for a new directory.
    pub const fn letter(self) -> char {
        match self {
            Row::New => 'N',
            Row::I => 'I',
            Row::H => 'H',
            Row::G => 'G',
            Row::J => 'J',
            Row::F => 'F',
            Row::D => 'D',
            Row::A => 'A',
            Row::C => 'C',
            Row::B => 'B',
            Row::E => 'E',
        }
    }

    /// True if the server refuses to start.
    pub const fn refuses(self) -> bool {
        matches!(self, Row::I | Row::H | Row::G | Row::J | Row::F)
    }

    /// True if a start truncates the log at L.
    pub const fn truncates(self) -> bool {
        matches!(self, Row::C | Row::D | Row::E)
    }
}

/// The position of the clean mark relative to L.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CleanMark {
    /// The control file has no clean mark.
    #[default]
    None,
    /// Below L: records follow a clean shutdown.
    Below,
    /// At L.
    At,
    /// Above L: durable records are missing.
    Above,
}

/// The conditions that a scan found. The row order resolves every combination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// A read of `control`, a required segment or a directory failed.
    pub read_failed: bool,
    /// A readable header of another format, cluster or node, or an unknown opcode.
    pub foreign: bool,
    /// A segment or the control file is missing, damaged, misnamed or too short, or the log begins above its start.
    pub incomplete: bool,
    /// Data has a valid checksum, but no correct writer produces it.
    pub impossible: bool,
    /// L lies in a segment that has a successor.
    pub has_successor: bool,
    /// A segment's records do not match the CRC in its successor's header.
    pub successor_crc_differs: bool,
    /// The known durable lsn is above lsn(L).
    pub durable_beyond_end: bool,
    /// A frame header after L begins at lsn(L): a synced proof frame is missing.
    pub proof_missing: bool,
    /// The newest segment holds data but has no valid header copy.
    pub header_lost: bool,
    /// Valid frame headers after L.
    pub frames_after_end: bool,
    /// The clean mark.
    pub clean: CleanMark,
    /// Non-zero bytes follow L.
    pub junk: bool,
}

impl Evidence {
    /// True if the condition of `row` holds, regardless of the row order.
    pub const fn applies(&self, row: Row) -> bool {
        match row {
            Row::New => false,
            Row::I => self.read_failed,
            Row::H => self.foreign,
            Row::G => self.incomplete,
            Row::J => self.impossible || matches!(self.clean, CleanMark::Below),
            Row::F => {
                self.has_successor
                    || self.successor_crc_differs
                    || self.durable_beyond_end
                    || self.proof_missing
                    || self.header_lost
                    || matches!(self.clean, CleanMark::Above)
            }
            Row::D => self.frames_after_end,
            Row::A => matches!(self.clean, CleanMark::At) && !self.junk,
            Row::C => matches!(self.clean, CleanMark::At) && self.junk,
            Row::B => matches!(self.clean, CleanMark::None) && !self.junk,
            Row::E => matches!(self.clean, CleanMark::None) && self.junk,
        }
    }

    /// The first row that applies.
    pub fn classify(&self) -> Row {
        Row::ORDER
            .into_iter()
            .find(|row| self.applies(*row))
            .expect("rows A, B, C, E, F and J cover every position of the clean mark")
    }
}

#[cfg(test)]
mod tests {
    use super::{CleanMark, Evidence, Row};

    fn all() -> impl Iterator<Item = Evidence> {
        (0u32..1 << 11).flat_map(|bits| {
            [CleanMark::None, CleanMark::Below, CleanMark::At, CleanMark::Above].map(|clean| Evidence {
                read_failed: bits & 1 != 0,
                foreign: bits & 2 != 0,
                incomplete: bits & 4 != 0,
                impossible: bits & 8 != 0,
                has_successor: bits & 16 != 0,
                successor_crc_differs: bits & 32 != 0,
                durable_beyond_end: bits & 64 != 0,
                proof_missing: bits & 128 != 0,
                header_lost: bits & 256 != 0,
                frames_after_end: bits & 512 != 0,
                junk: bits & 1024 != 0,
                clean,
            })
        })
    }

    /// An independent implementation of the table.
    fn expected(e: &Evidence) -> char {
        if e.read_failed {
            return 'I';
        }
        if e.foreign {
            return 'H';
        }
        if e.incomplete {
            return 'G';
        }
        if e.impossible || e.clean == CleanMark::Below {
            return 'J';
        }
        let signs_of_loss = [
            e.has_successor,
            e.successor_crc_differs,
            e.durable_beyond_end,
            e.proof_missing,
            e.header_lost,
            e.clean == CleanMark::Above,
        ];
        if signs_of_loss.contains(&true) {
            return 'F';
        }
        match (e.frames_after_end, e.clean == CleanMark::At, e.junk) {
            (true, _, _) => 'D',
            (false, true, false) => 'A',
            (false, true, true) => 'C',
            (false, false, false) => 'B',
            (false, false, true) => 'E',
        }
    }

    #[test]
    fn some_row_always_applies_and_the_first_is_the_expected_one() {
        let mut seen = std::collections::BTreeSet::new();
        for evidence in all() {
            let row = evidence.classify();
            assert_eq!(row.letter(), expected(&evidence), "{evidence:?}");
            seen.insert(row);
        }
        assert_eq!(seen.len(), Row::ORDER.len(), "every row is reachable");
    }

    #[test]
    fn a_row_that_refuses_never_truncates() {
        for row in Row::ORDER {
            assert!(!(row.refuses() && row.truncates()), "{row:?}");
        }
    }
}
