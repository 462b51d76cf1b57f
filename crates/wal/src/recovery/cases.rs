//! The recovery table: a pure function from [`Evidence`] to a [`Row`].
//!
//! [`Evidence`] has one field per condition in the table, so a test can enumerate all inputs.

/// A row of the table. The JSON output of walctl names it by its [letter](Row::letter).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Row {
    /// Not a row: there is no log yet.
    New,
    /// A read failed.
    ReadFailed,
    /// Other format, other cluster or node, unknown opcode.
    Foreign,
    /// A required file is missing, misnamed or too short.
    Incomplete,
    /// Checksums are valid, but the contents contradict each other.
    Contradictory,
    /// Data that was durable is damaged or missing.
    DurableDataLost,
    /// Frames follow L, but none proves that the damaged data was durable.
    FramesAfterEnd,
    /// Clean mark at L, nothing after it.
    IntactAfterShutdown,
    /// Clean mark at L, junk after it.
    JunkAfterShutdown,
    /// No clean mark, nothing after L.
    IntactWithoutShutdown,
    /// No clean mark, junk after L.
    JunkWithoutShutdown,
}

impl Row {
    /// The rows in the order in which they are tried.
    pub const ORDER: [Row; 10] = [
        Row::ReadFailed,
        Row::Foreign,
        Row::Incomplete,
        Row::Contradictory,
        Row::DurableDataLost,
        Row::FramesAfterEnd,
        Row::IntactAfterShutdown,
        Row::JunkAfterShutdown,
        Row::IntactWithoutShutdown,
        Row::JunkWithoutShutdown,
    ];

    /// The letter; `N` for a new directory.
    pub const fn letter(self) -> char {
        match self {
            Row::New => 'N',
            Row::ReadFailed => 'I',
            Row::Foreign => 'H',
            Row::Incomplete => 'G',
            Row::Contradictory => 'J',
            Row::DurableDataLost => 'F',
            Row::FramesAfterEnd => 'D',
            Row::IntactAfterShutdown => 'A',
            Row::JunkAfterShutdown => 'C',
            Row::IntactWithoutShutdown => 'B',
            Row::JunkWithoutShutdown => 'E',
        }
    }

    /// True if the server refuses to start.
    pub const fn refuses(self) -> bool {
        matches!(
            self,
            Row::ReadFailed | Row::Foreign | Row::Incomplete | Row::Contradictory | Row::DurableDataLost
        )
    }

    /// True if a start truncates the log at L.
    pub const fn truncates(self) -> bool {
        matches!(
            self,
            Row::JunkAfterShutdown | Row::FramesAfterEnd | Row::JunkWithoutShutdown
        )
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
            Row::ReadFailed => self.read_failed,
            Row::Foreign => self.foreign,
            Row::Incomplete => self.incomplete,
            Row::Contradictory => self.impossible || matches!(self.clean, CleanMark::Below),
            Row::DurableDataLost => {
                self.has_successor
                    || self.successor_crc_differs
                    || self.durable_beyond_end
                    || self.proof_missing
                    || self.header_lost
                    || matches!(self.clean, CleanMark::Above)
            }
            Row::FramesAfterEnd => self.frames_after_end,
            Row::IntactAfterShutdown => matches!(self.clean, CleanMark::At) && !self.junk,
            Row::JunkAfterShutdown => matches!(self.clean, CleanMark::At) && self.junk,
            Row::IntactWithoutShutdown => matches!(self.clean, CleanMark::None) && !self.junk,
            Row::JunkWithoutShutdown => matches!(self.clean, CleanMark::None) && self.junk,
        }
    }

    /// The first row that applies.
    pub fn classify(&self) -> Row {
        Row::ORDER
            .into_iter()
            .find(|row| self.applies(*row))
            .expect("some row covers each position of the clean mark")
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
    fn the_rows_that_refuse_and_those_that_truncate() {
        for row in Row::ORDER {
            assert_eq!(row.refuses(), "IHGJF".contains(row.letter()), "{row:?}");
            assert_eq!(row.truncates(), "DCE".contains(row.letter()), "{row:?}");
        }
    }
}
