//! What a connection does while it has the core: the commands that are complete, one after the other, never waiting.

use std::rc::Rc;
use std::time::Duration;

use idem_engine::Outcome;
use idem_protocol::command;
use idem_protocol::resp::decode::Step;
use idem_protocol::resp::encode::Reply;

use super::deeds::{Caller, Published};
use super::{BACKPRESSURE_BYTES, Connection, MESSAGES_UNSENT_BYTES_MAX, Stopped, deeds};
use crate::client::{DropReason, SaveResult};
use crate::clock::boot_time;
use crate::inbox::{Drained, PubSubQueue};
use crate::output_buffer::OutputBuffer;
use crate::socket;
use crate::stopwatch::{Lap, Stopwatch};
use crate::time_slice::CommandBatch;

/// Puts messages from others behind the replies; why it had to stop before all of them were there.
fn drain(inbox: &PubSubQueue, output: &mut OutputBuffer) -> Option<Stopped> {
    if inbox.is_empty() {
        return None;
    }
    match inbox.drain(output, MESSAGES_UNSENT_BYTES_MAX) {
        Drained::All => None,
        Drained::Full => Some(Stopped::Backpressure),
        Drained::Yield => Some(Stopped::Yield),
    }
}

/// Whole microseconds.
fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl Connection {
    /// Executes complete commands until one of the reasons in [`Stopped`].
    pub(super) fn execute(&mut self) {
        if self.stopped == Stopped::Ended {
            return;
        }
        if let Some(stopped) = drain(&self.client.inbox, &mut self.output) {
            self.stopped = stopped;
            return;
        }
        if let Some(end) = self.published {
            if !self.shard.core.borrow().clients.has_handed_out(end) {
                self.stopped = Stopped::Yield;
                return;
            }
            self.published = None;
        }
        if self.saving {
            match self.client.take_save_result() {
                Some(result) => self.save_ended(&result),
                None => {
                    self.stopped = Stopped::Waits;
                    return;
                }
            }
        }
        if self.input.bytes().len() < self.input_needed {
            self.stopped = Stopped::NeedsInput;
            return;
        }
        let client = Rc::clone(&self.client);
        let mut session = client.session.borrow_mut();
        let mut core = self.shard.core.borrow_mut();
        let core = &mut *core;
        // One look at the clock for all that is executed now.
        let boot = boot_time();
        let now = core.clock.at(boot);
        let mut batch = CommandBatch::begin(boot);
        let mut watch = Stopwatch::begin(boot, core.tick_length);
        let waited = self.stopped == Stopped::Waits;
        let owed = self.output.unsent_bytes();
        let mut published = Published::default();
        let mut consumed_any = false;
        self.held = false;
        self.stopped = loop {
            // What this client published to itself comes behind the reply of its PUBLISH.
            if let Some(stopped) = drain(&client.inbox, &mut self.output) {
                break stopped;
            }
            // The command before this one may have been a CONFIG SET.
            self.limits.follow(&self.shard.options, self.input_needed <= 1);
            if self.output.unsent_bytes() > BACKPRESSURE_BYTES {
                break Stopped::Backpressure;
            }
            let made = self.output.unsent_bytes() - owed;
            if self.slice.is_over(&batch, made)
                || published.bytes > core.clients.stretch_bytes_max(published.woken)
            {
                break Stopped::Yield;
            }
            let input = self.input.bytes();
            if input.len() < self.input_needed {
                break Stopped::NeedsInput;
            }
            let consumed = match self.decoder.step(input, &self.limits.decoder) {
                Step::Empty { consumed } => {
                    self.input.consume(consumed);
                    self.input_needed = 1;
                    consumed_any = true;
                    continue;
                }
                Step::NeedMore { at_least } => {
                    self.input_needed = input.len().saturating_add(at_least);
                    // All of the input belongs to this one command, and so will what is missing of it.
                    if self.input_needed > self.limits.query_bytes {
                        let text = "Protocol error: the command exceeds client-query-buffer-limit";
                        core.stats.count_query_limit();
                        core.client_log.mistake(&self.client, text);
                        self.lingers = true;
                        socket::append_error(&mut self.output, session.protocol, text);
                        break Stopped::Ended;
                    }
                    break Stopped::NeedsInput;
                }
                Step::Error(error) => {
                    let text = error.to_string();
                    core.client_log.mistake(&self.client, &text);
                    self.lingers = true;
                    socket::append_error(&mut self.output, session.protocol, &text);
                    break Stopped::Ended;
                }
                Step::Command { consumed } => consumed,
            };
            let args = self.decoder.args(input);
            if command::is_http(args.name()) {
                // What follows is the body of a request that somebody made a browser or a proxy send here.
                self.client.disconnect(DropReason::Http);
                break Stopped::Ended;
            }
            let out = self.output.buffer();
            let (node, log, facts) = core.split();
            let outcome = node.execute(&mut session, args, now, log, &facts, out);
            let stop = match outcome {
                Outcome::Reply { depends_on } => {
                    self.output.mark(depends_on);
                    None
                }
                Outcome::Close { depends_on } => {
                    self.output.mark(depends_on);
                    // There may be more in the socket, and the client has to be able to read the last reply.
                    self.lingers = true;
                    Some(Stopped::Ended)
                }
                Outcome::Snapshot { wait, depends_on } => {
                    self.output.mark(depends_on);
                    core.snapshots.request(wait.then(|| Rc::clone(&self.client)));
                    self.shard.wake_core.notify_one();
                    self.saving = wait;
                    wait.then_some(Stopped::Waits)
                }
                Outcome::Sleep { duration, depends_on } => {
                    self.output.mark(depends_on);
                    tracing::warn!(id = self.client.id, ?duration, "DEBUG SLEEP: nobody is served");
                    // On the thread that serves everybody: that is what the command is for.
                    std::thread::sleep(duration);
                    Some(Stopped::Yield)
                }
                Outcome::Held => {
                    core.clients.hold(&self.client, waited && batch.is_first());
                    self.held = true;
                    break Stopped::Waits;
                }
                Outcome::Wait => {
                    core.clients
                        .wait_for_log(&self.client, waited && batch.is_first());
                    self.shard.wake_core.notify_one();
                    break Stopped::Waits;
                }
            };
            if core.node.has_deeds() {
                let caller = Caller {
                    protocol: session.protocol,
                    promised: self.output.highest(),
                };
                let woken = published.woken;
                deeds::carry_out(core, &self.shard, caller, &mut published);
                batch.note_woken(published.woken - woken);
                if published.bytes > 0 {
                    self.published = Some(core.clients.mail_end());
                }
            }
            let lap = match core.node.slow_from_usec() {
                None => Lap::default(),
                Some(usec) => watch.lap(Duration::from_micros(usec)),
            };
            if let Some(took) = lap.took {
                let (at, address) = (core.clock.now(), self.client.address.to_string());
                core.node
                    .note_slow_command(args, micros(took), at, address, &session.name);
            }
            self.input.consume(consumed);
            self.input_needed = 1;
            consumed_any = true;
            self.slice.note_command(&mut batch, lap.ended);
            if let Some(stop) = stop {
                break stop;
            }
        };
        core.clients.spare(&client, session.no_evict);
        if core.can_submit() {
            self.shard.wake_core.notify_one();
        }
        if consumed_any {
            // Whatever is incomplete now has only just begun.
            self.client.note_partial(false);
        }
        self.client
            .note_partial(self.stopped == Stopped::NeedsInput && !self.input.bytes().is_empty());
    }

    fn save_ended(&mut self, result: &SaveResult) {
        self.saving = false;
        let session = self.client.session.borrow();
        if session.muted {
            return;
        }
        let protocol = session.protocol;
        drop(session);
        match result {
            Ok(()) => socket::append(&mut self.output, protocol, &Reply::Ok),
            Err(reason) => {
                socket::append_error(
                    &mut self.output,
                    protocol,
                    &format!("the snapshot failed: {reason}"),
                );
            }
        }
    }
}
