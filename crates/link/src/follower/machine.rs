//! The replica's side of a link, as a state machine without I/O. The primary's bytes go in, and [`FollowerStep`]s come out.
//!
//! ```text
//! hello ─┬──────────────────────────────────────────────▶ continue ─▶ log data and heartbeats
//!        └─▶ full resync ─▶ [snapshot, result files] ──────┘
//! ```
//!
//! The follower does not trust the primary's choice. It compares the histories itself before it continues or resyncs.
//!
//! # When a copy may replace the log
//!
//! Outside a cluster, nothing says which of two logs is the right one, and clients may have seen any record of the replica. A copy
//! therefore replaces a log with records only if that log is merely behind what the primary has retained. No command changes
//! that. An operator who wants to discard the records starts the replica on an empty directory.
//!
//! Two checks show that a log is only behind. The histories must agree, which the follower checks. And the primary must not find
//! another record at the end of the replica's log, which it reports with [`Refusal::Differs`]. The second check is needed because
//! a primary that was reverted with its memory continues its epoch. Its history agrees again as soon as its log is the longer one.
//!
//! Retention ends that second check, so a log that has differed would later look like one that is behind. A replica therefore
//! stores that it has been ahead, and connects as an [`AheadReplica`](LinkKind::AheadReplica) until a primary has its last record.

use idem_protocol::repl::{self, Hello, LinkKind, Message};
use idem_protocol::results::FileId;
use idem_protocol::wal::{FORMAT_VERSION, FORMAT_VERSION_MIN, RawRecord, Record, RecordError, check_format};
use idem_protocol::{Epoch, Lsn, NodeId, UnixMs};

use crate::error::{LinkError, Refusal, sanitize};
use crate::history::{
    Relation, check_committed, common_prefix, compare, has_client_records, is_before_history, newest_epoch,
};
use crate::node_list::NodeList;

/// No real log is this long. The bound keeps the arithmetic on lsns from overflowing.
const LSN_LIMIT: Lsn = Lsn::new(1 << 63);

/// The only source from which a cluster node takes records, a truncation or a full resync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fence {
    /// The epoch number.
    pub epoch: u64,
    /// Its primary.
    pub primary: NodeId,
}

/// An instruction for the owner of the replica's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowerStep {
    /// The replica needs a new copy, for this reason.
    FullResync(String),
    /// A snapshot follows.
    Snapshot {
        /// Its start lsn.
        start: Lsn,
        /// Its length.
        size: u64,
    },
    /// A result file follows.
    ResultFile {
        /// Its id.
        id: FileId,
        /// Its length.
        size: u64,
    },
    /// The next bytes of the snapshot or the result file.
    FileData(Vec<u8>),
    /// Records follow from this lsn.
    Continue(Lsn),
    /// One or more whole, valid records.
    Records(Vec<u8>),
    /// The primary's clock.
    Time(UnixMs),
    /// Whether the primary counts this replica.
    Counted(bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Hello,
    Choice,
    Resyncing,
    Snapshot {
        start: Lsn,
    },
    Streaming,
    /// The only phase of a link that carries no log.
    Repair,
}

/// The state of one link. After an error, the caller must close the link.
#[derive(Debug)]
pub struct Follower {
    local: Hello,
    /// The primary's hello, or a copy of `local` until it arrives.
    primary: Hello,
    fence: Option<Fence>,
    can_truncate: bool,
    committed: Lsn,
    phase: Phase,
    /// The rest of the announced file. These bytes come before the next message.
    pub(super) file_bytes_left: u64,
    /// The end and the time of the last whole record.
    end: Lsn,
    log_time: UnixMs,
    /// The received bytes after `end`.
    partial: Vec<u8>,
    read_index: u64,
}

impl Follower {
    /// `local` describes the replica's log.
    pub fn new(local: Hello) -> Follower {
        Follower {
            primary: local.clone(),
            local,
            fence: None,
            can_truncate: false,
            committed: Lsn::ZERO,
            phase: Phase::Hello,
            file_bytes_left: 0,
            end: Lsn::ZERO,
            log_time: UnixMs::ZERO,
            partial: Vec::new(),
            read_index: 0,
        }
    }

    /// The follower of a cluster node. It accepts only the primary that `fence` names. A diverged log ends the link with
    /// [`LinkError::Diverged`] if the node `can_truncate`, and resyncs otherwise. The records below `committed` must stay.
    pub fn in_cluster(local: Hello, fence: Fence, can_truncate: bool, committed: Lsn) -> Follower {
        Follower {
            fence: Some(fence),
            can_truncate,
            committed,
            ..Follower::new(local)
        }
    }

    /// A follower that accepts only result files. Their checksums identify them, so the other node may have any log.
    pub fn for_repair(mut local: Hello) -> Follower {
        local.kind = LinkKind::Repair;
        Follower {
            phase: Phase::Repair,
            ..Follower::new(local)
        }
    }

    /// The read index of the last heartbeat.
    pub fn read_index(&self) -> u64 {
        self.read_index
    }

    /// The replica's hello.
    pub fn local(&self) -> &Hello {
        &self.local
    }

    /// The primary's hello. It is valid after the first step.
    pub fn primary(&self) -> &Hello {
        &self.primary
    }

    /// The end of the last whole record.
    pub fn end(&self) -> Lsn {
        self.end
    }

    /// Whether a record has arrived only in part.
    pub fn has_partial_record(&self) -> bool {
        !self.partial.is_empty()
    }

    /// The ack for a log that is synced up to `durable`, or `None` before the replica has accepted the primary.
    pub fn ack(&self, durable: Lsn) -> Option<Message<'static>> {
        if matches!(self.phase, Phase::Hello | Phase::Choice | Phase::Repair) {
            return None;
        }
        assert!(
            durable <= self.end,
            "a replica acknowledges only records of this primary"
        );
        Some(Message::Ack {
            epoch: newest_epoch(&self.primary),
            read_index: self.read_index,
            received: self.received(),
            durable,
            // The replica applies a record before it syncs it, so this is a lower bound.
            applied: durable,
        })
    }

    fn received(&self) -> Lsn {
        self.end.plus(self.partial.len() as u64)
    }

    /// Consumes bytes from the front of `input` until there is a step. `None` means that more input is needed.
    pub fn receive(&mut self, input: &mut &[u8]) -> Result<Option<FollowerStep>, LinkError> {
        if self.file_bytes_left > 0 {
            let wanted = usize::try_from(self.file_bytes_left).unwrap_or(usize::MAX);
            let (bytes, rest) = input.split_at(input.len().min(wanted));
            self.file_bytes_left -= bytes.len() as u64;
            *input = rest;
            return Ok((!bytes.is_empty()).then(|| FollowerStep::FileData(bytes.to_vec())));
        }
        while let Some((message, length)) = repl::decode(input)? {
            *input = &input[length..];
            if let Some(step) = self.handle(message)? {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }

    pub(super) fn handle(&mut self, message: Message<'_>) -> Result<Option<FollowerStep>, LinkError> {
        let step = match (self.phase, message) {
            (
                Phase::Choice,
                Message::Refuse {
                    code,
                    text,
                    primary_address,
                },
            ) if code == Refusal::NotPrimary as u8 => {
                return Err(self.redirection(sanitize(&text), &primary_address));
            }
            (Phase::Choice, Message::Refuse { code, .. }) if code == Refusal::Differs as u8 => {
                // The histories may show more exactly what the primary lacks.
                self.check_resync()?;
                return Err(LinkError::Differs(self.local.durable));
            }
            (Phase::Choice, Message::Refuse { code, .. }) if code == Refusal::SameId as u8 => {
                let (node, address) = (self.local.node, self.local.address.clone());
                return Err(LinkError::SameId { node, address });
            }
            (_, Message::Refuse { text, .. }) => return Err(LinkError::Refused(sanitize(&text))),
            (Phase::Hello, Message::Hello(hello)) if check_format(hello.format).is_err() => {
                return Err(LinkError::Rejected(format!(
                    "the primary has log format {}, and this version reads only formats {FORMAT_VERSION_MIN} to {FORMAT_VERSION}; run the same version on both",
                    hello.format
                )));
            }
            (Phase::Hello, Message::Hello(hello)) if hello.durable < LSN_LIMIT => {
                self.primary = hello;
                self.phase = Phase::Choice;
                self.check_fence()?;
                return Ok(None);
            }
            (Phase::Choice, Message::FullResync { reason }) => {
                self.check_resync()?;
                check_committed(&self.local, &self.primary, self.committed)?;
                // Only an acting primary sends this message. A hello can also come from one that has restarted.
                if let Some(shared) = common_prefix(&self.local, &self.primary)
                    && shared < self.local.durable
                    && self.can_truncate
                {
                    return Err(LinkError::Diverged(shared));
                }
                self.phase = Phase::Resyncing;
                FollowerStep::FullResync(sanitize(&reason))
            }
            (Phase::Resyncing, Message::Snapshot { size, start }) if start <= self.primary.durable => {
                self.phase = Phase::Snapshot { start };
                self.file_bytes_left = size;
                FollowerStep::Snapshot { start, size }
            }
            // A client port sends a hello, and a peer port does not.
            (Phase::Repair, Message::Hello(_)) => return Ok(None),
            (Phase::Snapshot { .. } | Phase::Repair, Message::ResultFile { id, size }) => {
                self.file_bytes_left = size;
                FollowerStep::ResultFile { id, size }
            }
            (_, Message::Continue { lsn }) if self.can_continue_at(lsn) => {
                self.end = lsn;
                self.phase = Phase::Streaming;
                FollowerStep::Continue(lsn)
            }
            (
                Phase::Streaming,
                Message::Heartbeat {
                    epoch,
                    read_index,
                    time,
                    sent,
                },
            ) => {
                self.check_position(epoch, sent)?;
                self.read_index = read_index;
                FollowerStep::Time(time)
            }
            (Phase::Streaming, Message::Counted(is_counted)) => FollowerStep::Counted(is_counted),
            (Phase::Streaming, Message::LogData { epoch, first, bytes }) => {
                self.check_position(epoch, first)?;
                return self.reassemble(bytes);
            }
            _ => return Err(LinkError::unexpected_message()),
        };
        Ok(Some(step))
    }

    fn check_fence(&self) -> Result<(), LinkError> {
        let Some(fence) = self.fence else { return Ok(()) };
        let offered = Fence {
            epoch: newest_epoch(&self.primary).number,
            primary: self.primary.node,
        };
        if offered != fence {
            return Err(LinkError::Fenced(fence.epoch));
        }
        Ok(())
    }

    /// Only an external replica follows a redirection. A foreign cluster must not replace its list of nodes.
    fn redirection(&self, text: String, primary: &str) -> LinkError {
        if self.fence.is_some() {
            return LinkError::Refused(text);
        }
        let nodes = NodeList::of(&self.primary);
        match self.check_resync() {
            Err(error @ LinkError::OtherCluster { .. }) if !nodes.is_empty() => error,
            _ => LinkError::Redirected {
                text,
                primary: primary.parse().ok(),
                nodes,
            },
        }
    }

    /// Decides whether a copy may replace the local log. The module's documentation has the reasons.
    fn check_resync(&self) -> Result<(), LinkError> {
        let (local, primary) = (&self.local, &self.primary);
        if !has_client_records(local) {
            return Ok(());
        }
        match compare(local, primary) {
            Relation::OtherCluster => Err(LinkError::OtherCluster {
                primary: primary.cluster,
                local: local.cluster,
            }),
            // The register has chosen this primary, and `check_committed` protects the records that clients have seen.
            _ if self.fence.is_some() => Ok(()),
            Relation::Prefix if local.kind == LinkKind::AheadReplica => {
                Err(LinkError::Differs(local.durable))
            }
            Relation::Prefix | Relation::Empty => Ok(()),
            Relation::UnknownEpoch if is_before_history(local, primary) => {
                Err(LinkError::OldEpoch(newest_epoch(local)))
            }
            Relation::UnknownEpoch | Relation::Ahead(_) => Err(LinkError::Ahead {
                shared: common_prefix(local, primary).unwrap_or_default(),
                end: local.durable,
            }),
        }
    }

    fn can_continue_at(&self, lsn: Lsn) -> bool {
        match self.phase {
            Phase::Choice => {
                let is_prefix = compare(&self.local, &self.primary) == Relation::Prefix;
                lsn == self.local.durable && is_prefix
            }
            Phase::Resyncing => lsn == Lsn::ZERO,
            Phase::Snapshot { start } => lsn == start,
            Phase::Hello | Phase::Streaming | Phase::Repair => false,
        }
    }

    fn check_position(&self, epoch: Epoch, lsn: Lsn) -> Result<(), LinkError> {
        let expected = newest_epoch(&self.primary);
        let received = self.received();
        if epoch != expected || lsn != received {
            return Err(LinkError::Protocol(format!(
                "the primary sent epoch {epoch} at lsn {lsn}; expected epoch {expected} at lsn {received}"
            )));
        }
        Ok(())
    }

    /// Adds `bytes` to the incomplete record and returns all records that are now whole.
    fn reassemble(&mut self, bytes: &[u8]) -> Result<Option<FollowerStep>, LinkError> {
        let mut buffer = std::mem::take(&mut self.partial);
        buffer.extend_from_slice(bytes);
        let mut whole = 0;
        loop {
            let raw = match RawRecord::parse(&buffer[whole..]) {
                Ok(raw) => raw,
                Err(RecordError::Short { .. }) => break,
                Err(error) => return Err(self.invalid_record(error)),
            };
            self.check_record(&raw)?;
            self.end = raw.end();
            self.log_time = raw.time;
            whole += raw.bytes.len();
        }
        if whole == 0 {
            self.partial = buffer;
            return Ok(None);
        }
        self.partial = buffer.split_off(whole);
        Ok(Some(FollowerStep::Records(buffer)))
    }

    fn check_record(&self, raw: &RawRecord<'_>) -> Result<(), LinkError> {
        if raw.lsn != self.end {
            return Err(self.invalid_record(format_args!("its header has lsn {}", raw.lsn)));
        }
        if raw.time < self.log_time {
            return Err(self.invalid_record("its time is before the previous record's time"));
        }
        let record = raw.decode().map_err(|error| self.invalid_record(error))?;
        if let Record::EpochStart { epoch, .. } = record
            && !self.fits_history(epoch, raw.lsn)
        {
            return Err(self.invalid_record(format_args!("epoch {epoch} is not in the primary's history")));
        }
        Ok(())
    }

    /// The primary's history lists every epoch from its first entry on, because a new epoch needs a new link.
    fn fits_history(&self, epoch: Epoch, first_lsn: Lsn) -> bool {
        let history = &self.primary.history;
        let is_before_history = history.first().is_some_and(|oldest| first_lsn < oldest.first_lsn);
        is_before_history
            || history
                .iter()
                .any(|entry| (entry.epoch, entry.first_lsn) == (epoch, first_lsn))
    }

    fn invalid_record(&self, reason: impl std::fmt::Display) -> LinkError {
        LinkError::Protocol(format!("the record at lsn {} is invalid: {reason}", self.end))
    }
}
