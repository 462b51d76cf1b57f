//! Serves one link on the primary: the handshake, the snapshot if needed, and then the log from disk.

use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant};

use idem_protocol::repl::{Hello, LinkKind, Message};
use idem_protocol::wal::{parse_snapshot_name, snapshot_name};
use idem_protocol::{Lsn, UnixMs};
use idem_transport::Stream;
use idem_wal::reader::LogTail;
use idem_wal::storage::durable::read_exact_or_end;
use idem_wal::storage::{Dir, DiskStorage, Storage, StorageFile};

use crate::address::Address;
use crate::error::LinkError;
use crate::event::LinkEvent;
use crate::feeder::{Feeder, HEARTBEAT_EVERY};
use crate::history::{Relation, compare, newest_epoch};
use crate::link::{Link, LinkHandle, Refusal};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The size of one message. It bounds the work that the replica does between two client commands.
const CHUNK_BYTES: usize = 128 << 10;

/// The role of the node that accepted a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceRole {
    /// A primary that does not wait for this replica. The sender times the heartbeats.
    Primary,
    /// A cluster's primary that serves one of its nodes. [`LinkHandle::send_read_index`] causes the heartbeats.
    ClusterPrimary,
    /// A replica, with its primary if that is known. The sender refuses the link.
    Replica(Option<Address>),
}

/// The node that accepted a link.
pub struct Source {
    /// Its data directory.
    pub storage: DiskStorage,
    /// Its log when the link was accepted. The sender waits until the handle's position reaches `hello.durable`.
    pub hello: Hello,
    /// The start lsn of its newest valid snapshot.
    pub snapshot: Option<Lsn>,
    /// The node's role on this link.
    pub role: SourceRole,
    /// The server's clock.
    pub clock: Box<dyn Fn() -> UnixMs + Send>,
}

/// Serves a connection after `IDEMREPL 1` and its `+OK`. `input` holds the bytes after that command. Blocks until the link ends.
pub fn serve(
    stream: Stream,
    input: Vec<u8>,
    source: &Source,
    handle: LinkHandle,
    events: &dyn Fn(LinkEvent),
) -> Result<Infallible, LinkError> {
    let peer = stream.socket().peer_addr()?.ip().to_canonical();
    let mut link = Link::new(stream, input, handle)?;
    let replica = exchange_hellos(&mut link, source)?;
    let (tail, full_resync) =
        choose_start(&replica, source).map_err(|error| cannot_start(&mut link, source, &error))?;
    let mut joined = None;
    if replica.kind == LinkKind::Replica {
        let address = match replica
            .address
            .strip_prefix(':')
            .filter(|port| !port.contains(':'))
        {
            Some(port) => Address::new(&peer.to_string(), port),
            None => replica.address.parse(),
        };
        joined = Some(LinkEvent::Joined {
            node: replica.node,
            address: address.map_err(|error| LinkError::Protocol(format!("invalid hello: {error}")))?,
            is_copying: full_resync.is_some(),
            had_log: !replica.history.is_empty(),
        });
    }
    let mut sender = Sender {
        feeder: Feeder::new(newest_epoch(&source.hello), tail.lsn(), Duration::ZERO),
        began: Instant::now(),
        events: if joined.is_some() { events } else { &drop },
        link,
        source,
        joined,
    };
    if let Some(reason) = full_resync {
        sender.link.queue(&Message::FullResync { reason });
        source
            .snapshot
            .map_or(Ok(()), |start| sender.send_snapshot(start))?;
    }
    sender.send_log(tail)
}

fn exchange_hellos(link: &mut Link, source: &Source) -> Result<Hello, LinkError> {
    let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
    let wait = |link: &mut Link, read| {
        if Instant::now() >= deadline {
            return Err(LinkError::timeout("the handshake took more than 10 seconds"));
        }
        link.flush()?;
        link.wait(read, HEARTBEAT_EVERY)
    };
    // A refusal must not wait: the log of an isolated primary may never be committed.
    while !matches!(source.role, SourceRole::Replica(_)) && link.handle.position() < source.hello.durable {
        wait(link, false)?;
    }
    link.queue(&Message::Hello(source.hello.clone()));
    let replica = loop {
        match link.next_message()? {
            Some(Message::Hello(hello)) => break hello,
            Some(_) => return Err(LinkError::unexpected_message()),
            None => wait(link, true)?,
        };
    };
    let mut primary_address = String::new();
    let (code, text) = if replica.kind == LinkKind::Voter {
        (
            Refusal::Other,
            "this node is not a cluster node; start it with --cluster-nodes".to_owned(),
        )
    } else if let SourceRole::Replica(Some(primary)) = &source.role {
        primary_address = primary.to_string();
        (
            Refusal::NotPrimary,
            format!("this node is a replica; connect to its primary {primary}"),
        )
    } else if source.role == SourceRole::Replica(None) {
        (
            Refusal::NotPrimary,
            "this node knows no working primary".to_owned(),
        )
    } else if replica.format < source.hello.format {
        (
            Refusal::OlderFormat,
            format!(
                "the log has format {}; upgrade the replica first",
                source.hello.format
            ),
        )
    } else {
        return Ok(replica);
    };
    link.refuse(code, text.clone(), primary_address);
    Err(LinkError::Rejected(text))
}

/// Opens the log where the stream begins. Also returns the reason if the replica must resync.
fn choose_start(replica: &Hello, source: &Source) -> io::Result<(LogTail<DiskStorage>, Option<String>)> {
    let end = replica.durable;
    let reason = match compare(replica, &source.hello) {
        Relation::Empty => "the replica has no log".to_owned(),
        Relation::OtherCluster => "the replica's log belongs to another cluster".to_owned(),
        Relation::UnknownEpoch => format!("the primary's history lacks epoch {}", newest_epoch(replica)),
        Relation::Ahead(shared) => {
            format!("the primary lacks the replica's records from lsn {shared} to {end}")
        }
        Relation::Prefix => match LogTail::open(&source.storage, end) {
            Ok((tail, crc)) if crc.is_none_or(|crc| crc == replica.durable_crc) => return Ok((tail, None)),
            Ok(_) => format!("the records that end at lsn {end} differ"),
            // An error of the operating system, such as a lack of descriptors, says nothing about the replica's log.
            Err(error) if error.raw_os_error().is_some() => return Err(error),
            Err(error) => format!("the primary cannot continue at lsn {end}: {error}"),
        },
    };
    let (tail, _) = LogTail::open(&source.storage, source.snapshot.unwrap_or(Lsn::ZERO))?;
    Ok((tail, Some(reason)))
}

/// Reports a failure to open the snapshot or its log. Retention may have removed both since the link was accepted, but
/// only if a newer snapshot exists. The replica's next attempt gets that one.
fn cannot_start(link: &mut Link, source: &Source, error: &io::Error) -> LinkError {
    let names = source.storage.list(Dir::Snap).unwrap_or_default();
    let newest = names.iter().filter_map(|name| parse_snapshot_name(name)).max();
    if error.kind() != io::ErrorKind::NotFound || newest <= source.snapshot {
        return unreadable(link, error);
    }
    let text = "the primary replaced its snapshot during the handshake; the replica must connect again";
    link.refuse(Refusal::Other, text.to_owned(), String::new());
    LinkError::Rejected(text.to_owned())
}

/// Reports a failed read to the replica too, so that its INFO shows the cause.
fn unreadable(link: &mut Link, error: &io::Error) -> LinkError {
    let text = format!("the primary cannot read its data: {error}");
    link.refuse(Refusal::Other, text.clone(), String::new());
    LinkError::Disk(text)
}

/// Retention has removed the segment that the replica needs next. The log is not damaged.
fn fell_behind(link: &mut Link, lsn: Lsn) -> LinkError {
    let error = LinkError::FellBehind(lsn);
    link.refuse(Refusal::Other, error.to_string(), String::new());
    error
}

struct Sender<'a> {
    link: Link,
    source: &'a Source,
    feeder: Feeder,
    began: Instant,
    /// Reported with the first ack. A replica that refuses this primary never joins.
    joined: Option<LinkEvent>,
    events: &'a dyn Fn(LinkEvent),
}

impl Sender<'_> {
    fn send_snapshot(&mut self, start: Lsn) -> Result<(), LinkError> {
        let name = snapshot_name(start);
        let opened = self
            .source
            .storage
            .open(Dir::Snap, &name)
            .and_then(|file| Ok((file.len()?, file)));
        let context = |error: io::Error| {
            io::Error::new(
                error.kind(),
                format!("snap/{name}: {error}; send BGSAVE to the primary"),
            )
        };
        let (size, file) =
            opened.map_err(|error| cannot_start(&mut self.link, self.source, &context(error)))?;
        self.link.queue(&Message::Snapshot { size, start });
        let mut chunk = vec![0; CHUNK_BYTES];
        for offset in (0..size).step_by(CHUNK_BYTES) {
            // The replica verifies the file, so a short read needs no check here.
            let count = read_exact_or_end(&file, offset, &mut chunk)
                .map_err(|error| LinkError::Disk(context(error).to_string()))?;
            self.link.queue_raw(&chunk[..count]);
            self.drain()?;
            self.wait(Duration::ZERO)?;
        }
        Ok(())
    }

    fn send_log(&mut self, mut tail: LogTail<DiskStorage>) -> Result<Infallible, LinkError> {
        self.link.queue(&Message::Continue { lsn: tail.lsn() });
        let mut chunk = Vec::new();
        loop {
            let (now, time, read_index) = (
                self.began.elapsed(),
                (self.source.clock)(),
                self.link.handle.read_index(),
            );
            let (heartbeat, idle) = if self.source.role == SourceRole::ClusterPrimary {
                // The stream must begin with a heartbeat. Read index 1 began with the epoch.
                (
                    self.feeder.send_read_index(read_index.max(1), time),
                    HEARTBEAT_EVERY,
                )
            } else {
                (self.feeder.heartbeat(now, time), self.feeder.heartbeat_in(now))
            };
            if let Some(heartbeat) = heartbeat {
                self.link.queue(&heartbeat);
            }
            chunk.clear();
            let read = tail.read(self.link.handle.position(), CHUNK_BYTES, &mut chunk);
            if !chunk.is_empty() {
                self.link.queue(&self.feeder.data(&chunk));
            }
            self.drain()?;
            read.map_err(|error| match error.kind() {
                io::ErrorKind::NotFound => fell_behind(&mut self.link, tail.lsn()),
                _ => unreadable(&mut self.link, &error),
            })?;
            // `drain` may have consumed the owner's wake-up.
            let is_behind =
                tail.lsn() < self.link.handle.position() || read_index < self.link.handle.read_index();
            self.wait(if is_behind { Duration::ZERO } else { idle })?;
        }
    }

    /// Waits until the socket has accepted all output.
    fn drain(&mut self) -> Result<(), LinkError> {
        while !self.link.flush()? {
            self.wait(HEARTBEAT_EVERY)?;
        }
        Ok(())
    }

    /// Waits for any event and handles the acks.
    fn wait(&mut self, timeout: Duration) -> Result<(), LinkError> {
        self.link.wait(true, timeout)?;
        let (now, mut newest) = (self.began.elapsed(), None);
        while let Some(message) = self.link.next_message()? {
            newest = Some(self.feeder.receive(&message, now)?);
        }
        if let Some(progress) = newest {
            self.joined
                .take()
                .into_iter()
                .chain([LinkEvent::Acknowledged(progress)])
                .for_each(self.events);
        }
        self.feeder.check_timeout(now)
    }
}
