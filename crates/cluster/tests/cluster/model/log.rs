//! A log of at most 15 records in one word. An lsn is a number of records.

use idem_link::history;
use idem_protocol::repl::{Hello, HelloEpoch, LinkKind};
use idem_protocol::{Epoch, Lsn, NodeId};

/// A lower record is the EpochStart with that number. Each write has a value of its own, from here to [`LAST_WRITE`].
pub(crate) const FIRST_WRITE: u8 = 10;
pub(crate) const LAST_WRITE: u8 = 15;

/// Four bits per record, the oldest in the lowest bits. No record is zero.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Log(pub(crate) u64);

impl Log {
    pub(crate) fn len(self) -> u8 {
        ((67 - self.0.leading_zeros()) / 4) as u8
    }

    pub(crate) fn get(self, index: u8) -> u8 {
        (self.0 >> (4 * index)) as u8 & 15
    }

    pub(crate) fn set(&mut self, index: u8, record: u8) {
        self.0 = self.0 & !(15 << (4 * index)) | u64::from(record) << (4 * index);
    }

    pub(crate) fn push(&mut self, record: u8) {
        self.set(self.len(), record);
    }

    pub(crate) fn prefix(self, len: u8) -> Log {
        Log(self.0 & ((1 << (4 * len)) - 1))
    }

    pub(crate) fn starts_with(self, other: Log) -> bool {
        self.prefix(other.len()) == other
    }

    /// The number of the last epoch and the end of its EpochStart, or zeros.
    pub(crate) fn last_epoch(self) -> (u8, u8) {
        self.epoch_starts()
            .last()
            .map_or((0, 0), |index| (self.get(index), index + 1))
    }

    fn epoch_starts(self) -> impl Iterator<Item = u8> {
        (0..self.len()).filter(move |index| self.get(*index) < FIRST_WRITE)
    }

    /// The nonces are equal, so the rules must be safe without them.
    pub(crate) fn hello(self) -> Hello {
        let entry = |index| HelloEpoch {
            epoch: Epoch {
                number: self.get(index).into(),
                nonce: 0,
            },
            first_lsn: Lsn::new(index.into()),
            is_recovery: false,
        };
        Hello {
            history: self.epoch_starts().map(entry).collect(),
            durable: Lsn::new(self.len().into()),
            ..history::hello(NodeId::default(), LinkKind::Replica, String::new(), None)
        }
    }
}
