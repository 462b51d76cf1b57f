//! Starts the disk reads of a connection's next commands while one command waits for its own.
//!
//! Many callers can share a connection, as in the gateway. Commands run in order, so their reads would otherwise run one at a time.
//!
//! # Invariants
//!
//! * Nothing here decides a command. The engine judges an early answer when the command runs, like that of a slow read.
//! * A command gets only the answers that it asks for, and performs its other reads itself. A wrong guess, such as the
//!   database after a SELECT, only wastes a read.
//! * A connection that has run all of its commands holds nothing.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use idem_protocol::command;
use idem_protocol::resp::Args;
use idem_protocol::resp::decode::{DecodeStep, Decoder, Limits};
use idem_protocol::results::{Answer, Read};
use tokio::sync::oneshot;

use super::query_buffer::QueryBuffer;
use crate::clients::Client;
use crate::core::{Shared, loads};

/// Only the commands in this much input get early reads.
pub(super) const INPUT_BYTES_MAX: usize = 256 << 10;
/// Twice the number of readers, so that they stay busy while the oldest read is late.
const READS_MAX: usize = 32;
/// Once a connection holds this many bytes of answers, it drops further ones.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Each command asks the filters, and other clients wait meanwhile.
const COMMANDS_PER_TURN: usize = 128;
/// The task and the channels of one read, for the memory accounting.
const READ_OVERHEAD_BYTES: usize = 1 << 10;

/// The early reads of one connection.
#[derive(Default)]
pub(super) struct ReadAhead {
    decoder: Decoder,
    /// The first command that is not examined yet, as a [`QueryBuffer::position`].
    next_command: u64,
    /// In the order of their commands.
    reads: VecDeque<EarlyRead>,
    usage: Rc<Usage>,
}

/// A started read. Dropping it cancels the read, unless a reader has begun.
pub(super) struct EarlyRead {
    /// The position of its command.
    command: u64,
    key_bytes: usize,
    answer: oneshot::Receiver<(Read, Answer, Charge)>,
}

/// The memory of a connection's answers.
#[derive(Default)]
struct Usage {
    held_bytes: Cell<usize>,
    last_answer_bytes: Cell<usize>,
}

/// Counts one answer in [`Usage`] until it is dropped.
struct Charge {
    usage: Rc<Usage>,
    bytes: usize,
}

impl ReadAhead {
    /// Examines further commands behind the first one of `input`, and starts their reads.
    pub(super) fn advance(
        &mut self,
        input: &QueryBuffer,
        limits: &Limits,
        shared: &Rc<Shared>,
        client: &Rc<Client>,
    ) {
        if self.next_command < input.position() {
            self.next_command = input.position();
            self.decoder = Decoder::new();
        }
        let window = &input.bytes()[..input.bytes().len().min(INPUT_BYTES_MAX)];
        for _ in 0..COMMANDS_PER_TURN {
            if self.reads.len() >= self.usage.reads_max() {
                return;
            }
            let offset = usize::try_from(self.next_command - input.position()).expect("it is in the window");
            let rest = &window[offset..];
            let length = match self.decoder.step(rest, limits) {
                DecodeStep::Command { consumed } if offset > 0 => {
                    let started = self.start(self.decoder.args(rest), shared, client);
                    self.reads.extend(started);
                    consumed
                }
                DecodeStep::Command { consumed } | DecodeStep::Empty { consumed } => consumed,
                // The connection reports an error when it reaches that command.
                DecodeStep::NeedMore { .. } | DecodeStep::Error(_) => return,
            };
            self.next_command += length as u64;
        }
    }

    /// Starts the read of a command's first key, if that key would need one now.
    fn start(&self, args: Args<'_>, shared: &Rc<Shared>, client: &Rc<Client>) -> Option<EarlyRead> {
        let route = command::resolve(args).ok()?;
        let key = command::keys(route.spec, args).next()?;
        // The statistics of reads would reveal whether a forbidden key exists.
        client.login.user()?.check(route, args).ok()?;
        let db = client.session.borrow().db;
        let read = shared.core.borrow().node.read_for(db, key)?;
        let (sender, answer) = oneshot::channel();
        let task = perform(
            read,
            sender,
            Rc::clone(&self.usage),
            Rc::clone(shared),
            Rc::clone(client),
        );
        shared.tasks.spawn(task);
        Some(EarlyRead {
            command: self.next_command,
            key_bytes: key.len(),
            answer,
        })
    }

    /// Removes the reads of the command at `position`, and those of earlier commands, which an EXEC can use.
    pub(super) fn take_up_to(&mut self, position: u64) -> Vec<EarlyRead> {
        let count = self.reads.partition_point(|read| read.command <= position);
        self.reads.drain(..count).collect()
    }

    /// The bytes that count toward the client's buffers.
    pub(super) fn memory_bytes(&self) -> usize {
        let reads = self.reads.iter().map(|read| read.key_bytes + READ_OVERHEAD_BYTES);
        reads.sum::<usize>() + self.usage.held_bytes.get() + self.decoder.held_bytes()
    }
}

impl Usage {
    /// A dropped answer must be read again, so large results get fewer reads.
    fn reads_max(&self) -> usize {
        // The waiting command's read has left the queue, but its answer needs room too.
        let fitting = ANSWER_BYTES_MAX / self.last_answer_bytes.get().max(1);
        fitting.saturating_sub(1).clamp(1, READS_MAX)
    }

    /// Returns `None` if the connection must drop this answer.
    fn charge(self: Rc<Usage>, bytes: usize) -> Option<Charge> {
        self.last_answer_bytes.set(bytes);
        if self.held_bytes.get() >= ANSWER_BYTES_MAX {
            return None;
        }
        self.held_bytes.set(self.held_bytes.get() + bytes);
        Some(Charge { usage: self, bytes })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let held_bytes = &self.usage.held_bytes;
        held_bytes.set(held_bytes.get() - self.bytes);
    }
}

async fn perform(
    read: Read,
    mut sender: oneshot::Sender<(Read, Answer, Charge)>,
    usage: Rc<Usage>,
    shared: Rc<Shared>,
    client: Rc<Client>,
) {
    let answered = tokio::select! {
        answered = loads::ahead(&shared, read) => answered,
        () = sender.closed() => None,
    };
    if let Some((read, answer)) = answered
        && let Some(charge) = usage.charge(answer.payload_bytes())
    {
        let _ = sender.send((read, answer, charge));
        // The connection reports its memory to `client-buffers-total`.
        client.wake();
    }
}

/// Gives the waiting command the answers of `reads`, and then performs the reads that it still needs.
pub(super) async fn load(reads: Vec<EarlyRead>, shared: Rc<Shared>, client: Rc<Client>) {
    for early in reads {
        if let Ok((read, answer, _charge)) = early.answer.await {
            client.session.borrow_mut().loads.offer(read, answer);
        }
    }
    loads::for_client(shared, client).await;
}
