//! Decides which bytes of the log a link sends, and whether they come from the disk or from memory.
//!
//! The caller supplies the socket, the disk and the time, so the server and the simulator run the same code.
//!
//! ```text
//!                     lend: the replica is current
//!  the link's thread ──────────────────────────────▶ the core loop
//!  queue_from_disk   ◀────────────────────────────── send_from_backlog
//!                     take_back: the backlog lacks the next record
//! ```

use std::io;
use std::time::Duration;

use idem_link::feeder::Feeder;
use idem_link::history::{Relation, compare, newest_epoch};
use idem_link::{LinkError, Progress, SourceRole};
use idem_protocol::repl::{Hello, LinkKind, Message};
use idem_protocol::{Epoch, Lsn, UnixMs};
use idem_wal::reader::LogTail;
use idem_wal::storage::Storage;

use crate::backlog::Backlog;
use crate::cursor::Cursor;

/// A link that has returned to its thread stays there this long. Each return reads up to one segment.
const LEND_AFTER: Duration = Duration::from_secs(1);

/// The sending half of a connection. No call blocks.
pub trait Socket {
    /// Adds `message` to the output.
    fn queue(&mut self, message: &Message<'_>);

    /// Writes as much as the connection accepts. Returns true if no output is left.
    fn flush(&mut self) -> io::Result<bool>;
}

/// The reason why [`LogStream::send_from_backlog`] has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitsFor {
    /// The link has sent all that it may send.
    NextGroup,
    /// The socket is full.
    Socket,
    /// The backlog lacks the next record, so the link must return to its thread.
    Disk,
}

/// The log and the heartbeats on their way to one replica. Each `now` is measured from the same fixed start.
pub struct LogStream<S: Storage> {
    feeder: Feeder,
    cursor: Cursor<S>,
    chunk: Vec<u8>,
    chunk_bytes: usize,
    is_within_cluster: bool,
    has_acknowledged: bool,
    /// The last [`Message::Counted`].
    told: Option<bool>,
    is_lent: bool,
    lend_at: Duration,
}

impl<S: Storage> LogStream<S> {
    /// Begins at `tail`, on the link's thread. A message carries at most `chunk_bytes` of the log.
    pub fn new(tail: LogTail<S>, epoch: Epoch, role: &SourceRole, chunk_bytes: usize, now: Duration) -> Self {
        LogStream {
            feeder: Feeder::new(epoch, tail.lsn(), now),
            cursor: Cursor::Open(Box::new(tail)),
            chunk: Vec::new(),
            chunk_bytes,
            is_within_cluster: *role == SourceRole::ClusterPrimary,
            has_acknowledged: false,
            told: None,
            is_lent: false,
            lend_at: now,
        }
    }

    /// The lsn of the next byte to send.
    pub fn sent(&self) -> Lsn {
        self.feeder.sent()
    }

    /// Queues a heartbeat if one is due, and the next chunk below `position`. The log must be written up to there.
    ///
    /// # Errors
    /// Those of [`LogTail::read`]. The bytes before the failure are queued.
    pub fn queue_from_disk(
        &mut self,
        socket: &mut impl Socket,
        storage: &S,
        position: Progress,
        now: Duration,
        time: UnixMs,
    ) -> io::Result<()> {
        assert!(!self.is_lent, "the core loop never waits for the disk");
        self.queue_heartbeat(socket, position.read_index, now, time);
        self.chunk.clear();
        let unsent = self.sent()..position.lsn;
        let read = self
            .cursor
            .read(storage, unsent, self.chunk_bytes, &mut self.chunk);
        if !self.chunk.is_empty() {
            socket.queue(&self.feeder.data(&self.chunk));
            assert!(self.sent() <= position.lsn, "a link sends only released records");
        }
        read
    }

    fn queue_heartbeat(&mut self, socket: &mut impl Socket, read_index: u64, now: Duration, time: UnixMs) {
        let heartbeat = if self.is_within_cluster {
            // The stream must begin with a heartbeat. Read index 1 began with the epoch.
            self.feeder.send_read_index(read_index.max(1), time)
        } else {
            self.feeder.heartbeat(now, time)
        };
        if let Some(heartbeat) = heartbeat {
            socket.queue(&heartbeat);
        }
    }

    /// Queues whether the replica counts, if that has changed. `None` means that the primary has not decided yet.
    pub fn queue_counted(&mut self, socket: &mut impl Socket, is_counted: Option<bool>) {
        if let Some(is_counted) = is_counted
            && self.told.replace(is_counted) != Some(is_counted)
        {
            socket.queue(&Message::Counted(is_counted));
        }
    }

    /// The time of the next heartbeat. A link within a cluster has no such time, because each read index causes a heartbeat.
    pub(crate) fn heartbeat_at(&self) -> Option<Duration> {
        (!self.is_within_cluster).then(|| self.feeder.heartbeat_at())
    }

    /// Returns true if the thread must now pass the link to the core loop. A record ends at `position`.
    pub fn lend(&mut self, position: Lsn, now: Duration) -> bool {
        // The thread reports with the first ack that the replica has joined.
        let is_current = self.has_acknowledged && self.sent() == position;
        self.is_lent = is_current && now >= self.lend_at;
        if self.is_lent {
            // An open segment would keep its space after its removal.
            self.cursor = Cursor::Closed(position);
        }
        self.is_lent
    }

    /// Sends a heartbeat if one is due, and the unsent records, as far as the socket accepts them.
    ///
    /// The backlog has records that the primary has not synced yet. A node of the cluster gets them all, so that its disk works
    /// at the same time as the primary's. Any other replica gets only those below `position`.
    pub fn send_from_backlog(
        &mut self,
        socket: &mut impl Socket,
        backlog: &Backlog,
        position: Progress,
        now: Duration,
        time: UnixMs,
    ) -> io::Result<WaitsFor> {
        assert!(self.is_lent, "only the core loop has the backlog");
        let end = if self.is_within_cluster {
            backlog.end()
        } else {
            position.lsn
        };
        while socket.flush()? {
            self.queue_heartbeat(socket, position.read_index, now, time);
            let Some((group_start, unsent)) = backlog.first_part(self.sent()..end) else {
                socket.flush()?;
                let is_current = self.sent() >= end;
                return Ok(if is_current {
                    WaitsFor::NextGroup
                } else {
                    WaitsFor::Disk
                });
            };
            // A chunk can end inside a record, where the thread could not open the log.
            self.cursor = Cursor::Closed(group_start);
            let chunk = &unsent[..unsent.len().min(self.chunk_bytes)];
            socket.queue(&self.feeder.data(chunk));
        }
        Ok(WaitsFor::Socket)
    }

    /// The core loop has returned the link to its thread.
    pub fn take_back(&mut self, now: Duration) {
        self.is_lent = false;
        self.lend_at = now + LEND_AFTER;
    }

    /// Handles an ack. See [`Feeder::receive`].
    pub fn receive(&mut self, message: &Message<'_>, now: Duration) -> Result<Progress, LinkError> {
        let progress = self.feeder.receive(message, now)?;
        self.has_acknowledged = true;
        Ok(progress)
    }

    /// See [`Feeder::check_timeout`].
    pub fn check_timeout(&self, now: Duration) -> Result<(), LinkError> {
        self.feeder.check_timeout(now)
    }
}

/// The beginning of a stream.
pub struct Start<S: Storage> {
    /// The log from there on.
    pub tail: LogTail<S>,
    /// The reason why the replica must first resync from the snapshot.
    pub full_resync: Option<String>,
}

/// Opens the log where the stream begins. A full resync begins at `snapshot`.
///
/// Returns `None` if the log does not have the replica's last record, and the replica must take no copy. The sender then refuses
/// with [`Refusal::Differs`](idem_link::Refusal::Differs).
pub fn choose_start<S: Storage>(
    replica: &Hello,
    primary: &Hello,
    role: &SourceRole,
    storage: &S,
    snapshot: Option<Lsn>,
) -> io::Result<Option<Start<S>>> {
    let is_cluster_node = *role == SourceRole::ClusterPrimary;
    let end = replica.durable;
    let reason = match compare(replica, primary) {
        Relation::Empty => "the replica has no log".to_owned(),
        Relation::OtherCluster => "the replica's log belongs to another cluster".to_owned(),
        Relation::UnknownEpoch => format!("the primary's history is missing epoch {}", newest_epoch(replica)),
        Relation::Ahead(shared) => {
            format!("the primary is missing the replica's records from lsn {shared} to {end}")
        }
        Relation::Prefix => match open_after(replica, storage) {
            Ok(Some(tail)) => {
                let full_resync = None;
                return Ok(Some(Start { tail, full_resync }));
            }
            Ok(None) if is_cluster_node => {
                format!("the records that end at lsn {end} differ")
            }
            // The replica cannot see this in the histories, and would take the offer of a copy for a sign that it is behind.
            Ok(None) => return Ok(None),
            // An error of the operating system, such as a lack of descriptors, says nothing about the replica's log.
            Err(error) if error.raw_os_error().is_some() => return Err(error),
            // The replica is not behind the snapshot, and its last record could not be compared.
            Err(error) if !is_cluster_node && snapshot <= Some(end) => return Err(error),
            Err(error) => format!("the primary cannot continue at lsn {end}: {error}"),
        },
    };
    if replica.kind == LinkKind::AheadReplica {
        return Ok(None);
    }
    let (tail, _) = LogTail::open(storage, snapshot.unwrap_or(Lsn::ZERO))?;
    let full_resync = Some(reason);
    Ok(Some(Start { tail, full_resync }))
}

/// Opens the log after the last record of `replica`. Returns `None` if the log has other bytes in the place of that record.
fn open_after<S: Storage>(replica: &Hello, storage: &S) -> io::Result<Option<LogTail<S>>> {
    match LogTail::open(storage, replica.durable) {
        Ok((tail, Some(crc))) => Ok((crc == replica.durable_crc).then_some(tail)),
        // The retained log begins exactly there, so only the histories show that it continues the replica's.
        Ok((tail, None)) => Ok((replica.kind != LinkKind::AheadReplica).then_some(tail)),
        Err(error) if error.kind() == io::ErrorKind::InvalidInput && error.raw_os_error().is_none() => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
