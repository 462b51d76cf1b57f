//! A decision describes a command's reply and effects without performing them. `node/command.rs` has the reason.

use std::cell::OnceCell;

use idem_protocol::command::errors::Text;
use idem_protocol::idem::{IdemRecord, Kept};
use idem_protocol::limit::{LimitRecord, RECORD_BYTES};
use idem_protocol::resp::Protocol;
use idem_protocol::resp::encode::{Reply, encode};
use idem_protocol::wal::{Record, SubRecords};
use smallvec::SmallVec;

use crate::abandoned::Resolved;
use crate::counters::{ErrorCode, IdemMetric};
use crate::session::SessionChange;

/// A command's reply and effects. The reply borrows from the keyspace (`'k`). The effects borrow only from the command
/// (`'c`), because applying them changes the keyspace.
///
/// The [`View`](crate::view::View) tracks the lsn that the reply depends on, so that no command can forget it.
#[derive(Debug)]
pub(crate) struct Decision<'c, 'k> {
    pub(crate) reply: Reply<'k>,
    pub(crate) effects: Effects<'c>,
}

#[derive(Debug, Default)]
pub(crate) struct Effects<'c> {
    /// The record to append and apply, with its database.
    pub(crate) record: Option<(u8, Record<'c>)>,
    pub(crate) session: Option<SessionChange>,
    pub(crate) metric: Option<IdemMetric>,
    /// The record completes or aborts an abandoned operation.
    pub(crate) resolved: Option<Resolved>,
    /// The record is that of a BEGIN with KEEP.
    pub(crate) begins_kept: Option<BeginsKept>,
    /// The record only postpones a sliding deadline. The reply is also true without it.
    pub(crate) postpones: bool,
    /// After this IDEMMERGE, the key has the offered record, or another attempt that the merge reports.
    pub(crate) is_key_back: bool,
}

/// The facts about a new kept record that matter outside the keyspace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BeginsKept {
    /// The operation is being resumed. It needs no new memory, and a refusal would keep it from ever finishing.
    pub(crate) replaces_released: bool,
    pub(crate) is_in_doubt: bool,
}

impl From<Kept> for BeginsKept {
    fn from(kept: Kept) -> Self {
        BeginsKept {
            replaces_released: kept.replaces_released,
            is_in_doubt: kept.is_forgotten,
        }
    }
}

impl<'c, 'k> Decision<'c, 'k> {
    /// A reply without effects.
    pub(crate) fn reply(reply: Reply<'k>) -> Self {
        Decision {
            reply,
            effects: Effects::default(),
        }
    }

    pub(crate) fn error(text: impl Into<Text>) -> Self {
        Decision::reply(Reply::Error(text.into()))
    }

    /// Changes the session and replies OK.
    pub(crate) fn session(change: SessionChange) -> Self {
        let mut decision = Decision::reply(Reply::Ok);
        decision.effects.session = Some(change);
        decision
    }

    pub(crate) fn record(db: u8, record: Record<'c>, reply: Reply<'k>) -> Self {
        let mut decision = Decision::reply(reply);
        decision.effects.record = Some((db, record));
        decision
    }

    /// Changes any number of keys. Two or more records become one [`Record::Transaction`], which makes them atomic.
    pub(crate) fn records(
        db: u8,
        records: Vec<(u8, Record<'c>)>,
        scratch: &'c Scratch<'c>,
        reply: Reply<'k>,
    ) -> Self {
        match scratch.records(|| records) {
            [] => Decision::reply(reply),
            [(db, record)] => Decision::record(*db, *record, reply),
            parts => Decision::record(
                db,
                Record::Transaction {
                    records: SubRecords::Slice(parts),
                },
                reply,
            ),
        }
    }

    #[must_use]
    pub(crate) fn counted(mut self, metric: IdemMetric) -> Self {
        self.effects.metric = Some(metric);
        self
    }

    /// Encodes the reply, which ends the borrow of the keyspace. Returns the effects and the reply's error code.
    #[inline(always)]
    pub(crate) fn encode(self, protocol: Protocol, out: &mut Vec<u8>) -> (Effects<'c>, Option<ErrorCode>) {
        encode(&self.reply, protocol, out);
        (self.effects, ErrorCode::of_reply(&self.reply))
    }
}

/// Storage for record contents that are not a plain argument: computed values and sub-records.
///
/// Each slot is filled once; a second call returns the first value. Numbers and LIMIT records are stored inline, so
/// single-key commands do not allocate.
#[derive(Debug, Default)]
pub(crate) struct Scratch<'a> {
    /// The digits of any 64-bit integer fit inline.
    digits: OnceCell<SmallVec<u8, 24>>,
    records: OnceCell<Vec<(u8, Record<'a>)>>,
    with_tombstones: OnceCell<Vec<(u8, Record<'a>)>>,
    copy: OnceCell<Vec<u8>>,
    counter: OnceCell<[u8; RECORD_BYTES]>,
}

impl<'a> Scratch<'a> {
    pub(crate) fn counter(&self, record: LimitRecord) -> &[u8] {
        self.counter.get_or_init(|| record.encode())
    }

    pub(crate) fn copy(&self, value: &[u8]) -> &[u8] {
        self.copy.get_or_init(|| value.to_vec())
    }

    /// A copy of a stored record, which a log record cannot borrow from the keyspace.
    pub(crate) fn copy_idem(&self, record: IdemRecord<'_>) -> IdemRecord<'_> {
        let packed = self.copy.get_or_init(|| {
            let mut packed = Vec::new();
            record.encode(&mut packed);
            packed
        });
        IdemRecord::decode(packed).expect("a command copies only one value")
    }

    /// Stores the command's records together with their tombstones.
    pub(crate) fn with_tombstones(&self, parts: Vec<(u8, Record<'a>)>) -> &[(u8, Record<'a>)] {
        self.with_tombstones.get_or_init(|| parts)
    }

    pub(crate) fn digits(&self, number: i64) -> &[u8] {
        self.digits
            .get_or_init(|| SmallVec::from(itoa::Buffer::new().format(number).as_bytes()))
    }

    /// Stores the sub-records of a Transaction record.
    pub(crate) fn records(&self, make: impl FnOnce() -> Vec<(u8, Record<'a>)>) -> &[(u8, Record<'a>)] {
        self.records.get_or_init(make)
    }
}
