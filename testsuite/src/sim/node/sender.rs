//! The link threads that serve replicas: the real `Feeder` and `LogTail` on simulated connections.

use std::time::Duration;

use idem_protocol::repl::{self, Hello, Message};
use idem_protocol::results::FileId;
use idem_protocol::wal::snapshot_name;
use idem_protocol::{Lsn, UnixMs};
use idem_replica::feeder::Feeder;
use idem_replica::history::{Relation, compare, newest_epoch};
use idem_replica::sender::SourceRole;
use idem_replica::{LinkEvent, Progress};
use idem_wal::reader::LogTail;
use idem_wal::results;
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimStorage;

use super::log::{DiskResult, read_file};
use crate::sim::env::Env;
use crate::sim::mix::address;
use crate::sim::network::Packet;

/// Small messages split the records of a backlog.
const CHUNK_BYTES: usize = 700;

pub(super) struct Sender {
    pub(super) connection: u64,
    /// The replica's machine and hello.
    pub(super) machine: usize,
    pub(super) replica: Hello,
    pub(super) hello: Hello,
    /// The newest snapshot when the link arrived.
    pub(super) snapshot: Option<Lsn>,
    pub(super) role: SourceRole,
    pub(super) position: Progress,
    /// Present once the position has reached the end that `hello` names.
    pub(super) stream: Option<(Feeder, LogTail<SimStorage>)>,
    /// Reported with the first ack.
    pub(super) joined: Option<LinkEvent>,
    /// The result files that a copy has found missing. The store must repair them, or every attempt fails.
    pub(super) missing: Vec<FileId>,
}

impl Sender {
    pub(super) fn uses(&self, connection: u64) -> bool {
        self.connection == connection
    }

    pub(super) fn advance(&mut self, position: Progress) {
        self.position = position;
    }

    pub(super) fn close(self, env: &mut Env<'_>, from: usize) {
        env.send(from, self.machine, Packet::Close(self.connection));
    }

    pub(super) fn has_timed_out(&self, now: Duration) -> bool {
        self.stream
            .as_ref()
            .is_some_and(|(feeder, _)| feeder.check_timeout(now).is_err())
    }

    pub(super) fn is_refused(&self) -> bool {
        matches!(self.role, SourceRole::Replica(_))
    }

    fn begin_stream(&mut self, env: &mut Env<'_>, storage: &SimStorage, out: &mut Vec<u8>) -> DiskResult {
        repl::encode(&Message::Hello(self.hello.clone()), out);
        let relation = compare(&self.replica, &self.hello);
        let is_copying = relation != Relation::Prefix
            || env.rng.chance(env.mix.noise.copy_percent)
            || LogTail::open(storage, self.replica.durable).is_err();
        let mut lsn = self.replica.durable;
        if is_copying {
            let reason = format!("{relation:?}");
            repl::encode(&Message::FullResync { reason }, out);
            self.missing = self
                .snapshot
                .map_or(Ok(Vec::new()), |start| encode_files(storage, start, out))?;
            lsn = self.snapshot.unwrap_or_default();
        }
        repl::encode(&Message::Continue { lsn }, out);
        let feeder = Feeder::new(newest_epoch(&self.hello), lsn, env.boot_time());
        self.stream = Some((feeder, LogTail::open(storage, lsn)?.0));
        self.joined = Some(LinkEvent::Joined {
            node: self.replica.node,
            address: address(self.machine),
            is_copying,
            had_log: relation != Relation::Empty,
        });
        Ok(())
    }

    /// Sends everything that the position allows.
    pub(super) fn run(
        &mut self,
        env: &mut Env<'_>,
        from: usize,
        storage: &SimStorage,
        time: UnixMs,
    ) -> DiskResult {
        let mut out = Vec::new();
        if self.is_refused() {
            // The server sends its hello before it refuses. The replica must not act on that hello.
            repl::encode(&Message::Hello(self.hello.clone()), &mut out);
            env.send(from, self.machine, Packet::Bytes(self.connection, out));
            return Ok(());
        }
        if self.stream.is_none() && self.position.lsn >= self.hello.durable {
            self.begin_stream(env, storage, &mut out)?;
        }
        let Some((feeder, tail)) = &mut self.stream else {
            return Ok(());
        };
        let heartbeat = match self.role {
            SourceRole::ClusterPrimary => feeder.send_read_index(self.position.read_index.max(1), time),
            _ => feeder.heartbeat(env.boot_time(), time),
        };
        if let Some(heartbeat) = heartbeat {
            repl::encode(&heartbeat, &mut out);
            env.send(from, self.machine, Packet::Bytes(self.connection, out));
        }
        while tail.lsn() < self.position.lsn {
            let (mut chunk, mut out) = (Vec::new(), Vec::new());
            tail.read(self.position.lsn, CHUNK_BYTES, &mut chunk)?;
            repl::encode(&feeder.data(&chunk), &mut out);
            env.send(from, self.machine, Packet::Bytes(self.connection, out));
        }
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
