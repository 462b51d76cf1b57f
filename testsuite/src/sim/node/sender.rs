//! One link to a replica: the real `LogStream` on a simulated socket.
//!
//! The product's handshake and file transfer block on a socket, so this module performs those two steps itself.

use std::time::Duration;

use idem_protocol::repl::{self, Hello, Message};
use idem_protocol::results::FileId;
use idem_protocol::wal::snapshot_name;
use idem_protocol::{Lsn, UnixMs};
use idem_replica::history::newest_epoch;
use idem_replica::log_stream::{LogStream, Socket, Start, WaitsFor, choose_start};
use idem_replica::sender::SourceRole;
use idem_replica::{Backlog, LinkEvent, Progress, Refusal};
use idem_wal::results;
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimStorage;

use super::log::{DiskResult, read_file};
use super::socket::SimSocket;
use crate::sim::env::Env;
use crate::sim::mix::address;
use crate::sim::rule::PairRule;

/// Small messages split records.
const CHUNK_BYTES: usize = 100;

/// A replica that misses a few groups needs the disk, and so does a group with large results.
/// A pair's simulation has no large results, so there a group of a few records is too large.
pub(super) fn small_backlog(env: &Env<'_>) -> Backlog {
    let group_bytes_max = if env.pair.is_some() { 120 } else { 2000 };
    Backlog::new(300, group_bytes_max)
}

/// The part of the server that has the link.
#[derive(Clone, Copy)]
pub(super) enum Owner {
    Thread,
    /// The link waits among the core loop's events, so it can miss groups.
    EventQueue,
    CoreLoop,
}

/// The primary's log, in both places from which a link can send it.
pub(super) struct Sources<'a> {
    pub(super) storage: &'a SimStorage,
    pub(super) written: Lsn,
    pub(super) backlog: &'a Backlog,
}

pub(super) struct Sender {
    pub(super) socket: SimSocket,
    pub(super) owner: Owner,
    pub(super) replica: Hello,
    pub(super) hello: Hello,
    /// The newest snapshot when the link arrived.
    pub(super) snapshot: Option<Lsn>,
    pub(super) role: SourceRole,
    pub(super) position: Progress,
    pub(super) is_counted: Option<bool>,
    /// Present once the position has reached the end that `hello` names.
    pub(super) stream: Option<LogStream<SimStorage>>,
    /// The sender has refused the replica, because their logs differ.
    pub(super) differs: bool,
    /// Reported with the first ack.
    pub(super) joined: Option<LinkEvent>,
    /// The result files that a copy has found missing. The store must repair them, or every attempt fails.
    pub(super) missing: Vec<FileId>,
}

impl Sender {
    pub(super) fn uses(&self, connection: u64) -> bool {
        self.socket.connection == connection
    }

    pub(super) fn advance(&mut self, position: Progress) {
        self.position = position;
    }

    pub(super) fn has_timed_out(&self, now: Duration) -> bool {
        self.stream
            .as_ref()
            .is_some_and(|stream| stream.check_timeout(now).is_err())
    }

    pub(super) fn is_refused(&self) -> bool {
        matches!(self.role, SourceRole::Replica(_))
    }

    /// Gives the link's owner one turn.
    pub(super) fn run(&mut self, env: &mut Env<'_>, log: &Sources<'_>, time: UnixMs) -> DiskResult {
        self.socket.poll(env);
        let result = match self.owner {
            Owner::Thread => self.run_on_thread(env, log, time),
            Owner::EventQueue if env.rng.chance(50) => Ok(()),
            Owner::EventQueue | Owner::CoreLoop => {
                self.owner = Owner::CoreLoop;
                self.run_in_core_loop(env, log, time)
            }
        };
        self.socket.transmit(env);
        result
    }

    fn run_on_thread(&mut self, env: &mut Env<'_>, log: &Sources<'_>, time: UnixMs) -> DiskResult {
        if self.is_refused() {
            // The server sends its hello before it refuses. The replica must not act on that hello.
            self.socket.queue(&Message::Hello(self.hello.clone()));
            self.socket.flush()?;
            return Ok(());
        }
        let position = Progress {
            lsn: self.position.lsn.min(log.written),
            ..self.position
        };
        if self.stream.is_none() && !self.differs && position.lsn >= self.hello.durable {
            self.begin_stream(env, log.storage)?;
        }
        let Some(stream) = &mut self.stream else {
            return Ok(());
        };
        let now = env.boot_time();
        stream.queue_counted(&mut self.socket, self.is_counted);
        let mut has_room = self.socket.flush()?;
        while has_room {
            stream.queue_from_disk(&mut self.socket, log.storage, position, now, time)?;
            has_room = self.socket.flush()?;
            if stream.sent() >= position.lsn {
                break;
            }
        }
        if has_room && stream.lend(position.lsn, now) {
            self.owner = Owner::EventQueue;
        }
        Ok(())
    }

    fn run_in_core_loop(&mut self, env: &mut Env<'_>, log: &Sources<'_>, time: UnixMs) -> DiskResult {
        let stream = self.stream.as_mut().expect("only a stream is lent");
        let before = stream.sent();
        let now = env.boot_time();
        stream.queue_counted(&mut self.socket, self.is_counted);
        let waits_for = stream.send_from_backlog(&mut self.socket, log.backlog, self.position, now, time)?;
        env.coverage.direct_sends_to_replicas +=
            u64::from(self.role == SourceRole::Primary && stream.sent() > before);
        env.coverage.direct_sends += u64::from(stream.sent() > before.max(log.written));
        if waits_for == WaitsFor::Disk {
            let (machine, lsn) = (self.socket.to, stream.sent());
            env.note(format_args!(
                "the link to machine {machine} returns to the disk at lsn {lsn}"
            ));
            env.coverage.returns_to_disk += 1;
            stream.take_back(now);
            self.owner = Owner::Thread;
        }
        Ok(())
    }

    fn begin_stream(&mut self, env: &mut Env<'_>, storage: &SimStorage) -> DiskResult {
        self.socket.queue(&Message::Hello(self.hello.clone()));
        let had_log = !self.replica.history.is_empty();
        if env.rng.chance(env.mix.noise.copy_percent) {
            // The primary sends a copy to a replica that seems to have no log.
            self.replica.history.clear();
        }
        // A cluster's primary offers a copy where the records differ.
        let role = match env.pair_lacks(PairRule::CompareLastRecord) {
            true => &SourceRole::ClusterPrimary,
            false => &self.role,
        };
        let start = choose_start(&self.replica, &self.hello, role, storage, self.snapshot)?;
        let Some(Start { tail, full_resync }) = start else {
            self.socket.queue(&Message::Refuse {
                code: Refusal::Differs as u8,
                text: String::new(),
                primary_address: String::new(),
            });
            self.socket.flush()?;
            self.differs = true;
            return Ok(());
        };
        self.joined = Some(LinkEvent::Joined {
            node: self.replica.node,
            address: address(self.socket.to),
            is_copying: full_resync.is_some(),
            had_log,
        });
        if let Some(reason) = full_resync {
            self.socket.queue(&Message::FullResync { reason });
            if let Some(start) = self.snapshot {
                self.missing = encode_files(storage, start, &mut self.socket.output)?;
            }
        }
        self.socket.queue(&Message::Continue { lsn: tail.lsn() });
        let epoch = newest_epoch(&self.hello);
        self.stream = Some(LogStream::new(
            tail,
            epoch,
            &self.role,
            CHUNK_BYTES,
            env.boot_time(),
        ));
        Ok(())
    }
}

/// Appends the snapshot at `start` and those of its result files that exist, as if the replica had asked for each.
/// Returns the other files.
fn encode_files(storage: &SimStorage, start: Lsn, out: &mut Vec<u8>) -> DiskResult<Vec<FileId>> {
    let snapshot = read_file(storage, Dir::Snap, &snapshot_name(start))?;
    let size = snapshot.len() as u64;
    repl::encode(&Message::Snapshot { size, start }, out);
    out.extend(snapshot);
    let mut missing = Vec::new();
    for file in results::listed_by(storage, start).map_err(|problem| problem.to_string())? {
        if let Ok(bytes) = read_file(storage, Dir::Results, &file.id.name()) {
            let (id, size) = (file.id, bytes.len() as u64);
            repl::encode(&Message::ResultFile { id, size }, out);
            out.extend(bytes);
        } else {
            missing.push(file.id);
        }
    }
    Ok(missing)
}
