//! Connects a [`Follower`] to a primary. Calls block, unless their description says otherwise.

use std::time::{Duration, Instant};

use idem_link::feeder::HEARTBEAT_EVERY;
use idem_link::follower::{Follower, FollowerStep};
use idem_link::history::{Relation, compare};
use idem_link::{LinkError, Progress};
use idem_protocol::repl::{Hello, Message};
use idem_protocol::{Address, Lsn};
use idem_transport::Dialer;
use idem_wal::WriteError;
use idem_wal::storage::durable::{sync_file, write_all_at};
use idem_wal::storage::{Dir, DiskFile, DiskStorage, Storage};

use crate::link::{Input, Link, LinkHandle};

/// The replica drops a link after this long without a byte: one hundred missed heartbeats.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The receiver stops reading while this many bytes of whole records are unsynced. TCP then slows the primary's sender.
const UNSYNCED_BYTES_MAX: u64 = 4 << 20;

/// A copied file is synced at this interval. One large sync at the end could outlast the primary's timeout.
const SYNC_EVERY_BYTES: u64 = 64 << 20;

/// The receiving end of a link. Its owner reports the synced lsn through the [`LinkHandle`].
pub struct Receiver {
    /// The socket.
    pub link: Link,
    follower: Follower,
    /// The stream goes into a new copy, so the handle's position does not apply.
    is_copying: bool,
    heard_at: Instant,
    last_ack: Option<(Progress, Instant)>,
    /// The last [`Message::LacksSpace`].
    lacks_space: bool,
}

impl Receiver {
    /// Connects and sends the hello. The log that the hello describes must be synced.
    pub fn connect(
        primary: &Address,
        dialer: &Dialer,
        follower: Follower,
        handle: LinkHandle,
    ) -> Result<Receiver, LinkError> {
        handle.advance(follower.local().durable);
        let mut link = Link::connect(primary, dialer, TIMEOUT, handle)?;
        link.queue(&Message::Hello(follower.local().clone()));
        Ok(Receiver {
            link,
            follower,
            is_copying: false,
            heard_at: Instant::now(),
            last_ack: None,
            lacks_space: false,
        })
    }

    /// The state of the link.
    pub fn follower(&self) -> &Follower {
        &self.follower
    }

    /// The primary's hello. It is valid after the first step.
    pub fn primary(&self) -> &Hello {
        self.follower.primary()
    }

    /// Whether the local log is a prefix of the primary's log, and ends below the `start` of the copy.
    /// A primary that sends log from below the replica's end has found a difference there.
    pub(crate) fn is_behind(&self, start: Lsn) -> bool {
        let local = self.follower.local();
        compare(local, self.primary()) == Relation::Prefix && start > local.durable
    }

    /// Waits for the next step, and sends acks meanwhile.
    pub fn next_step(&mut self) -> Result<FollowerStep, LinkError> {
        loop {
            if let Some(step) = self.buffered_step()? {
                self.is_copying |= matches!(step, FollowerStep::FullResync(_));
                self.acknowledge();
                return Ok(step);
            }
            self.wait()?;
        }
    }

    fn buffered_step(&mut self) -> Result<Option<FollowerStep>, LinkError> {
        let mut input = self.link.input();
        let step = self.follower.receive(&mut input);
        self.link.consume(self.link.input().len() - input.len());
        step.map_err(|error| self.link.fail(error))
    }

    /// After [`FollowerStep::Continue`]: passes the steps that have arrived to `take`, and does not block.
    pub fn take_steps(&mut self, mut take: impl FnMut(FollowerStep)) -> Result<(), LinkError> {
        let is_overdue = self.heard_at.elapsed() >= TIMEOUT;
        // A broken socket is read to its end, which reports the failure.
        let is_broken = self.link.flush().is_err();
        self.link.is_readable |= is_overdue || is_broken;
        let is_alive = if self.has_room() || is_broken {
            self.link.read_ready()
        } else {
            Ok(true)
        };
        while let Some(step) = self.buffered_step()? {
            take(step);
        }
        self.check_silence(is_alive?, is_overdue)
    }

    /// Whether the receiver reads further input.
    pub fn has_room(&self) -> bool {
        self.is_copying || self.follower.end() <= self.link.handle.position().plus(UNSYNCED_BYTES_MAX)
    }

    /// Writes the first `size` bytes that the last step has announced into a new file. The caller syncs it.
    pub(crate) fn receive_file(
        &mut self,
        storage: &DiskStorage,
        dir: Dir,
        name: &str,
        size: u64,
    ) -> Result<DiskFile, LinkError> {
        let file = storage.create(dir, name).map_err(WriteError::Retry)?;
        let mut offset = 0;
        let mut synced = 0;
        while offset < size {
            let FollowerStep::FileData(mut bytes) = self.next_step()? else {
                return Err(LinkError::unexpected_message());
            };
            bytes.truncate(usize::try_from(size - offset).unwrap_or(usize::MAX));
            write_all_at(&file, offset, &bytes).map_err(WriteError::Retry)?;
            offset += bytes.len() as u64;
            if offset - synced >= SYNC_EVERY_BYTES {
                sync_file(storage, &file, dir, name)?;
                synced = offset;
            }
        }
        Ok(file)
    }

    /// Queues a request. The primary was right to be silent until now, so its timeout starts again.
    pub(crate) fn send(&mut self, request: &Message<'_>) {
        self.link.queue(request);
        self.heard_at = Instant::now();
    }

    /// Sends an ack if one is due, and does not block. Long work between two steps must call this, or the primary times out.
    pub fn acknowledge(&mut self) {
        let durable = if self.is_copying {
            Lsn::ZERO
        } else {
            self.link.handle.position()
        };
        // The owner stops the link before it enters a newer epoch. A later ack would confirm a replaced primary.
        if self.link.handle.is_stopped() {
            return;
        }
        let progress = Progress {
            lsn: durable,
            read_index: self.follower.read_index(),
        };
        let is_due = self
            .last_ack
            .is_none_or(|(sent, at)| !sent.covers(progress) || at.elapsed() >= HEARTBEAT_EVERY);
        // A write error is ignored: records may still wait in the socket, and the next read reports the failure.
        let is_flushed = self.link.flush().unwrap_or(false);
        // Acks must not pile up behind a full socket.
        if is_due
            && is_flushed
            && let Some(ack) = self.follower.ack(durable)
        {
            let lacks_space = self.link.handle.lacks_space();
            if std::mem::replace(&mut self.lacks_space, lacks_space) != lacks_space {
                self.link.queue(&Message::LacksSpace(lacks_space));
            }
            self.link.queue(&ack);
            let _ = self.link.flush();
            self.last_ack = Some((progress, Instant::now()));
        }
    }

    /// A callback for each item of a long check. It sends the acks that are due.
    pub(crate) fn keep_alive(&mut self) -> impl FnMut() {
        let mut items = 0_u64;
        move || {
            items += 1;
            if items.is_multiple_of(256) {
                self.acknowledge();
            }
        }
    }

    fn wait(&mut self) -> Result<(), LinkError> {
        self.acknowledge();
        let input = if self.has_room() {
            Input::Read
        } else {
            Input::Leave
        };
        // Checked before the poll, so that a process that was suspended first reads what has arrived.
        let is_overdue = self.heard_at.elapsed() >= TIMEOUT;
        let has_heard = self.link.wait(input, HEARTBEAT_EVERY)?;
        // The primary's silence counts only while this receiver reads.
        let is_alive = has_heard || input == Input::Leave;
        self.check_silence(is_alive, is_overdue)
    }

    fn check_silence(&mut self, is_alive: bool, is_overdue: bool) -> Result<(), LinkError> {
        if is_alive {
            self.heard_at = Instant::now();
        } else if is_overdue {
            return Err(LinkError::timeout("the other node sent no data for 10 seconds"));
        }
        Ok(())
    }
}
