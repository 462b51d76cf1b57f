//! Serves one link on the primary: the handshake, the snapshot and its result files if needed, and then the log from disk.

mod handshake;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use idem_link::feeder::HEARTBEAT_EVERY;
use idem_link::history::newest_epoch;
use idem_link::{LinkError, LinkEvent, Progress, Refusal};
use idem_protocol::repl::{Hello, LinkKind, Message};
use idem_protocol::results::{FileId, ListedFile};
use idem_protocol::wal::snapshot_name;
use idem_protocol::{Address, Lsn, NodeId};
use idem_transport::Stream;
use idem_wal::results;
use idem_wal::retention::Pin;
use idem_wal::storage::durable::read_exact_or_end;
use idem_wal::storage::{Dir, DiskStorage, Storage, StorageFile};

use self::handshake::{cannot_start, exchange_hellos, pin_copy, unreadable};
use crate::direct::DirectSender;
use crate::download::BATCH_FILES;
use crate::link::{Input, Link, LinkHandle};
use crate::log_stream::{LogStream, Start, choose_start};
use crate::repair;

pub use self::handshake::Source;
pub use idem_link::SourceRole;

/// The size of one message. It bounds the work that the replica does between two client commands.
const CHUNK_BYTES: usize = 128 << 10;

/// An observer acknowledges each sync. The owner gets at most one report per interval.
const BACKUP_REPORT_EVERY: Duration = Duration::from_millis(250);

/// Serves a connection after `IDEMREPL 1` or the peer handshake. `input` holds the bytes after that. Blocks until the link ends.
///
/// The sender passes the link of a current replica to `lend`. That returns it when it needs the disk, or `None` if it has ended.
pub fn serve(
    stream: Stream,
    input: Vec<u8>,
    source: &Source,
    handle: LinkHandle,
    events: &dyn Fn(LinkEvent),
    lend: &dyn Fn(DirectSender) -> Option<DirectSender>,
) -> Result<Infallible, LinkError> {
    let peer = stream.socket().peer_addr()?.ip().to_canonical();
    let mut link = Link::new(stream, input, handle)?;
    let replica = exchange_hellos(&mut link, source)?;
    if replica.kind == LinkKind::Repair {
        return repair::answer(link, &source.storage);
    }
    // A second server with a replica's id must learn that, whatever its log has. An operator could otherwise promote it.
    let node = replica.node;
    let is_replica = matches!(replica.kind, LinkKind::Replica | LinkKind::AheadReplica);
    let address = is_replica.then(|| client_address(&replica, peer)).transpose()?;
    if let Some(address) = &address
        && source.live_replicas.contains(&node)
    {
        let address = address.to_string();
        let error = LinkError::SameId { node, address };
        link.refuse(Refusal::SameId, error.to_string(), String::new());
        return Err(error);
    }
    // The server above may have the name of the real replica, whose pin must stay. A refusal below releases the pin, because
    // a replica that is ahead has declined its copy, and the primary would otherwise keep that log for hours.
    let name = format!("{peer} {}", replica.address);
    let mut pin = source.pins.resume(&name);
    let start = choose_start(
        &replica,
        &source.hello,
        &source.role,
        &source.storage,
        source.snapshot,
    )
    .map_err(|error| cannot_start(&mut link, source, &error))?;
    let Some(Start { tail, full_resync }) = start else {
        let text = format!(
            "this log does not have the replica's record that ends at lsn {}",
            replica.durable
        );
        link.refuse(Refusal::Differs, text.clone(), String::new());
        return Err(LinkError::Rejected(text));
    };
    let is_copying = full_resync.is_some();
    let joined = address.map(|address| LinkEvent::Joined {
        node,
        address,
        is_copying,
        had_log: !replica.history.is_empty(),
    });
    if is_copying {
        // This also releases the pin of an earlier copy.
        pin = Some(pin_copy(source));
    }
    let will_return = is_copying && !replica.address.is_empty();
    let epoch = newest_epoch(&source.hello);
    let mut sender = Sender {
        pin,
        returning: will_return.then_some(name),
        stream: LogStream::new(tail, epoch, &source.role, CHUNK_BYTES, Duration::ZERO),
        requests: VecDeque::new(),
        began: Instant::now(),
        // A full copy is no backup yet, and can run beside the one that it will replace.
        backup_goal: (replica.kind == LinkKind::Observer && !is_copying)
            .then(|| BackupGoal::at_position(node, &link.handle)),
        events,
        link,
        source,
        joined,
    };
    if let Some(reason) = full_resync {
        sender.link.queue(&Message::FullResync { reason });
        if let Some(start) = source.snapshot {
            sender.send_snapshot(start)?;
        }
    }
    sender.send_log(lend)
}

/// The address at which `replica` serves clients. A hello with only `:PORT` means the host from which it came.
fn client_address(replica: &Hello, peer: IpAddr) -> Result<Address, LinkError> {
    let address = match replica.address.strip_prefix(':') {
        Some(port) if !port.contains(':') => Address::new(&peer.to_string(), port),
        _ => replica.address.parse(),
    };
    address.map_err(|error| LinkError::Protocol(format!("invalid hello: {error}")))
}

/// An observer that has synced `lsn` has every record that a reply had revealed at `set_at`.
#[derive(Clone, Copy)]
struct BackupGoal {
    observer: NodeId,
    lsn: Lsn,
    set_at: Instant,
}

impl BackupGoal {
    fn at_position(observer: NodeId, handle: &LinkHandle) -> BackupGoal {
        BackupGoal {
            observer,
            lsn: handle.position(),
            set_at: Instant::now(),
        }
    }
}

struct Sender<'a> {
    link: Link,
    source: &'a Source,
    stream: LogStream<DiskStorage>,
    began: Instant,
    /// Reported with the replica's first answer. A replica that refuses this primary never joins.
    joined: Option<LinkEvent>,
    /// Only the link of an observer has a goal.
    backup_goal: Option<BackupGoal>,
    events: &'a dyn Fn(LinkEvent),
    /// Lasts from the start of a copy until the replica has loaded it and has caught up.
    pin: Option<Pin>,
    /// The name of a replica that will close this link after its copy, and return for the pin. An observer
    /// that will not return has no address.
    returning: Option<String>,
    /// The replica's unanswered [`Message::WantFile`]s.
    requests: VecDeque<Option<FileId>>,
}

impl Sender<'_> {
    fn send_snapshot(&mut self, start: Lsn) -> Result<(), LinkError> {
        let name = snapshot_name(start);
        let context = |error: io::Error| io::Error::new(error.kind(), format!("snap/{name}: {error}"));
        // The list comes first, so that a removal in between gives `NotFound`.
        let listed = results::listed_by(&self.source.storage, start).map_err(io::Error::other);
        let opened = self.source.storage.open(Dir::Snap, &name);
        let (size, file, listed) = opened
            .and_then(|file| Ok((file.len()?, file, listed?)))
            .map_err(|error| cannot_start(&mut self.link, self.source, &context(error)))?;
        self.link.queue(&Message::Snapshot { size, start });
        let mut chunk = vec![0; CHUNK_BYTES];
        for offset in (0..size).step_by(CHUNK_BYTES) {
            // The replica verifies the file, so a short read needs no check here.
            let count = read_exact_or_end(&file, offset, &mut chunk)
                .map_err(|error| LinkError::Disk(context(error).to_string()))?;
            self.send_raw(&chunk[..count])?;
        }
        if listed.is_empty() {
            return Ok(());
        }

        let listed = BTreeMap::from_iter(listed.into_iter().map(|file| (file.id, file)));
        let mut requested = BTreeSet::new();
        while let Some(id) = self.next_request()? {
            let wanted = listed.get(&id).ok_or_else(LinkError::unexpected_message)?;
            // A replica asks again for a file that has not arrived intact.
            let is_repeated = !requested.insert(id);
            if is_repeated {
                self.check_result_file(wanted)?;
            }
            self.send_result_file(wanted)?;
        }
        Ok(())
    }

    fn next_request(&mut self) -> Result<Option<FileId>, LinkError> {
        loop {
            if let Some(request) = self.requests.pop_front() {
                return Ok(request);
            }
            self.drain()?;
            if self.requests.is_empty() {
                self.wait(HEARTBEAT_EVERY)?;
            }
        }
    }

    fn check_result_file(&mut self, listed: &ListedFile) -> Result<(), LinkError> {
        let source = self.source;
        let id = listed.id;
        let opened = source.storage.open(Dir::Results, &id.name());
        let Err(error) = opened.and_then(|file| results::check(file, listed, &mut || {})) else {
            return Ok(());
        };
        (source.on_damage)(id);
        // A missing file may be dead. The replica learns that from the log.
        if source.repairable.contains(&id) && error.kind() != io::ErrorKind::NotFound {
            return Err(self.link.fail(LinkError::DamagedResults(id)));
        }
        Ok(())
    }

    fn send_result_file(&mut self, &ListedFile { id, bytes, .. }: &ListedFile) -> Result<(), LinkError> {
        let file = match self.source.storage.open(Dir::Results, &id.name()) {
            Ok(file) => file,
            Err(error) if results::is_lost(&error) => {
                self.link.queue(&Message::ResultFile { id, size: 0 });
                return Ok(());
            }
            Err(error) => {
                let error = io::Error::other(format!("results/{id}: {error}"));
                return Err(unreadable(&mut self.link, &error));
            }
        };
        let size = file.len()?.min(bytes);
        self.link.queue(&Message::ResultFile { id, size });
        results::chunks(&file, size).try_for_each(|chunk| self.send_raw(&chunk))
    }

    fn send_raw(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        self.link.queue_raw(bytes);
        self.drain()?;
        self.wait(Duration::ZERO)
    }

    /// Releases the log below `sent`, and the whole pin once this link no longer needs it.
    fn move_pin(&mut self, sent: Lsn) {
        let needed_until = match self.returning {
            // A copy ends at the lsn of the hello, and the replica continues there.
            Some(_) => self.source.hello.durable,
            None => self.link.handle.position(),
        };
        let Some(pin) = self.pin.take() else { return };
        pin.advance(sent.min(needed_until));
        if sent < needed_until {
            self.pin = Some(pin);
        } else if let Some(name) = self.returning.take() {
            pin.park(name, Instant::now());
        }
    }

    fn send_log(
        mut self,
        lend: &dyn Fn(DirectSender) -> Option<DirectSender>,
    ) -> Result<Infallible, LinkError> {
        self.link.queue(&Message::Continue {
            lsn: self.stream.sent(),
        });
        loop {
            let now = self.began.elapsed();
            let time = (self.source.clock)();
            let position = self.link.handle.send_limit();
            let is_counted = self.link.handle.is_counted();
            self.stream.queue_counted(&mut self.link, is_counted);
            let storage = &self.source.storage;
            let read = self
                .stream
                .queue_from_disk(&mut self.link, storage, position, now, time);
            let sent = self.stream.sent();
            self.move_pin(sent);
            self.drain()?;
            read.map_err(|error| match error.kind() {
                // Retention has removed the segment that the replica needs next. The log is not damaged.
                io::ErrorKind::NotFound => self.link.fail(LinkError::FellBehind(sent)),
                _ => unreadable(&mut self.link, &error),
            })?;
            // Only the thread moves a pin and reports a backup.
            let needs_thread = self.pin.is_some() || self.backup_goal.is_some();
            if !needs_thread && self.stream.lend(self.link.handle.position(), now) {
                let direct = DirectSender {
                    link: self.link,
                    stream: self.stream,
                    began: self.began,
                    read_at: now,
                };
                let returned = lend(direct).ok_or(LinkError::Stopped)?;
                self.link = returned.link;
                self.stream = returned.stream;
                self.stream.take_back(self.began.elapsed());
                continue;
            }
            // `drain` may have consumed the owner's wake-up, so the position is read again.
            let reached = Progress {
                lsn: sent,
                ..position
            };
            let timeout = if reached.covers(self.link.handle.send_limit()) {
                let heartbeat_at = self.stream.heartbeat_at();
                heartbeat_at.map_or(HEARTBEAT_EVERY, |at| at.saturating_sub(now))
            } else {
                Duration::ZERO
            };
            self.wait(timeout)?;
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
        self.link.wait(Input::Read, timeout)?;
        let now = self.began.elapsed();
        let mut newest = None;
        while let Some(message) = self.link.next_message()? {
            match message {
                Message::WantFile(id) if self.requests.len() < BATCH_FILES => self.requests.push_back(id),
                Message::LacksSpace(lacks_space) => {
                    self.report_joined();
                    (self.events)(LinkEvent::LacksSpace(lacks_space));
                }
                message => newest = Some(self.stream.receive(&message, now)?),
            }
        }
        if let Some(progress) = newest {
            self.report(progress);
        }
        self.stream.check_timeout(now)
    }

    fn report_joined(&mut self) {
        if let Some(joined) = self.joined.take() {
            (self.events)(joined);
        }
    }

    fn report(&mut self, progress: Progress) {
        match self.backup_goal {
            None => {
                self.report_joined();
                (self.events)(LinkEvent::Acknowledged(progress));
            }
            Some(goal) if progress.lsn >= goal.lsn && goal.set_at.elapsed() >= BACKUP_REPORT_EVERY => {
                (self.events)(LinkEvent::BackedUp(goal.observer, goal.set_at));
                self.backup_goal = Some(BackupGoal::at_position(goal.observer, &self.link.handle));
            }
            Some(_) => {}
        }
    }
}
