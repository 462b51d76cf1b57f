//! Runs a batch of commands from a connection's query buffer. Nothing here awaits.
//!
//! Each step returns `Err(Stopped)` to end the batch.

use std::convert::Infallible;
use std::rc::Rc;

use idem_protocol::resp::ProtocolError;
use idem_protocol::resp::decode::DecodeStep;
use idem_protocol::resp::encode::Reply;
use idem_protocol::{Lsn, UnixMs, command};

use super::time_slice::CommandBatch;
use super::{Connection, Stopped, read_ahead, socket};
use crate::clients::{DropReason, Wait};
use crate::commands::{self, Context};
use crate::core::Core;
use crate::os::clock::boot_time;

impl Connection {
    /// Runs complete commands, and stores the reason for stopping in `self.stopped`.
    pub(super) fn execute(&mut self) {
        if let Err(stopped) = self.resume() {
            self.stopped = stopped;
            return;
        }
        let shared = Rc::clone(&self.shared);
        let core = &mut *shared.core.borrow_mut();
        let Err(stopped) = self.run_batch(core);
        self.stopped = stopped;
        if core.can_submit() {
            shared.wake_core();
        }
        self.client
            .note_partial(stopped == Stopped::NeedsInput && !self.input.bytes().is_empty());
    }

    /// Starts the reads of later commands while the current one waits for the disk.
    pub(super) fn advance_read_ahead(&mut self) {
        let Some(read_ahead) = &mut self.read_ahead else {
            return;
        };
        if self.blocked == Some(Wait::Load) {
            read_ahead.advance(&self.input, &self.limits.decoder, &self.shared, &self.client);
        } else if matches!(self.stopped, Stopped::NeedsInput | Stopped::Closing) {
            self.read_ahead = None;
        }
    }

    /// Finishes the work that the previous batch left pending, and checks that a new batch can start.
    fn resume(&mut self) -> Result<(), Stopped> {
        if self.stopped == Stopped::Closing {
            return Err(Stopped::Closing);
        }
        self.take_messages();
        match self.blocked {
            Some(Wait::Background) => self.finish_background()?,
            Some(Wait::Load) if self.client.waits_for(Wait::Load) => return Err(Stopped::Blocked),
            // After any other wait, the command is still in the query buffer.
            _ => {}
        }
        if self.input.bytes().len() < self.input_needed {
            return Err(Stopped::NeedsInput);
        }
        Ok(())
    }

    fn run_batch(&mut self, core: &mut Core) -> Result<Infallible, Stopped> {
        // The whole batch shares one clock reading.
        let boot = boot_time();
        let now = core.state.clock.at(boot);
        let mut batch = CommandBatch::begin(boot);
        let unsent_before = self.output.unsent_bytes();
        let retried = self.blocked.take();
        if let Some(wait) = retried {
            core.state.clients.waits.remove(wait, &self.client);
        }
        loop {
            // The previous command may have changed the limits.
            self.limits.refresh(
                core.state.config.options(),
                &self.client.login,
                self.input_needed <= 1,
            );
            if !self.has_room() {
                return Err(Stopped::Backpressure);
            }
            if self
                .slice
                .is_over(&batch, self.output.unsent_bytes() - unsent_before)
            {
                return Err(Stopped::Yield);
            }
            let length = self.decode_command(core)?;
            self.run_command(core, now, retried.is_some() && batch.is_first())?;
            let next = if core.state.actions.is_empty() {
                Ok(())
            } else {
                self.perform_actions(core)
            };
            self.slice.note_command(&mut batch);
            self.consume(length);
            next?;
        }
    }

    /// Decodes the next command and returns its length. The command stays in the query buffer.
    fn decode_command(&mut self, core: &mut Core) -> Result<usize, Stopped> {
        // The decoder would wait for the end of a line, and the client for the server's hello.
        if idem_transport::looks_like_tls(self.input.bytes()) && self.output.position() == 0 {
            return Err(self.protocol_error(
                core,
                "Protocol error: the client uses TLS on a plaintext port; connect to tls-port",
            ));
        }
        while self.input.bytes().len() >= self.input_needed {
            match self.decoder.step(self.input.bytes(), &self.limits.decoder) {
                DecodeStep::Command { consumed } => return Ok(consumed),
                DecodeStep::Empty { consumed } => self.consume(consumed),
                DecodeStep::Error(
                    error @ (ProtocolError::InvalidBulkLength | ProtocolError::InvalidMultibulkLength),
                ) => return Err(self.size_error(core, &self.limits.describe(error))),
                DecodeStep::Error(error) => {
                    return Err(self.protocol_error(core, &self.limits.describe(error)));
                }
                DecodeStep::NeedMore { at_least } => {
                    self.input_needed = self.input.bytes().len().saturating_add(at_least);
                    if self.input_needed <= self.limits.query_bytes {
                        break;
                    }
                    core.state.stats.count_query_limit();
                    return Err(self.size_error(core, &self.limits.describe_long_command()));
                }
            }
        }
        Err(Stopped::NeedsInput)
    }

    /// Runs the decoded command, or puts the client on a wait list.
    fn run_command(&mut self, core: &mut Core, now: UnixMs, is_retry: bool) -> Result<(), Stopped> {
        let args = self.decoder.args(self.input.bytes());
        if command::is_http(args.name()) {
            // In a cross-protocol attack, the HTTP body contains the commands.
            self.client.disconnect(DropReason::Http);
            return Err(Stopped::Closing);
        }
        let position = self.output.position();
        let appended = core.node.appended();
        let mut context = Context {
            client: &self.client,
            state: &mut core.state,
        };
        let depends_on = match commands::execute(
            &mut context,
            &mut core.node,
            &mut core.log,
            args,
            now,
            self.output.buffer(),
        ) {
            Ok(depends_on) => depends_on,
            Err(wait) => return Err(self.block(core, wait, is_retry)),
        };
        self.output.mark(depends_on);
        if let Some(read_index) = core.state.role.require_read_index(depends_on, appended)
            && self.read_indexes.hold(position, read_index)
        {
            self.shared.wake_core();
        }
        Ok(())
    }

    /// Makes the current command wait, and starts the awaited work.
    #[cold]
    pub(super) fn block(&mut self, core: &mut Core, wait: Wait, is_retry: bool) -> Stopped {
        core.state.clients.wait_in_order(wait, &self.client, is_retry);
        self.blocked = Some(wait);
        if wait == Wait::Load {
            let started = self
                .read_ahead
                .get_or_insert_default()
                .take_up_to(self.input.position());
            let task = read_ahead::load(started, Rc::clone(&self.shared), Rc::clone(&self.client));
            self.shared.tasks.spawn(task);
        } else {
            self.shared.wake_core();
        }
        Stopped::Blocked
    }

    /// Removes a command from the query buffer and restarts the timeout for incomplete commands.
    fn consume(&mut self, length: usize) {
        self.input.consume(length);
        self.input_needed = 1;
        self.client.note_partial(false);
    }

    fn take_messages(&mut self) {
        let messages = self.client.state.borrow_mut().subscriber.take_messages();
        if !messages.is_empty() {
            self.output.buffer().extend(messages);
            self.output.mark(Lsn::ZERO);
        }
    }

    fn protocol_error(&mut self, core: &mut Core, text: &str) -> Stopped {
        core.state.client_log.mistake(&self.client, text);
        socket::append_error(&mut self.output, self.client.session.borrow().protocol, text);
        self.lingers = true;
        Stopped::Closing
    }

    /// Most clients write a whole command before they read. Only a logged-in client gets the time for that.
    fn size_error(&mut self, core: &mut Core, text: &str) -> Stopped {
        self.is_oversized = !self.limits.is_before_login;
        self.protocol_error(core, text)
    }

    /// Replies to SAVE, FAILOVER, NODES or SHARDS once the work is done.
    fn finish_background(&mut self) -> Result<(), Stopped> {
        let result = self.client.take_background_result().ok_or(Stopped::Blocked)?;
        let reply = match result {
            Ok(()) => Reply::Ok,
            Err(error) => Reply::error(error),
        };
        self.blocked = None;
        let clients = &mut self.shared.core.borrow_mut().state.clients;
        clients.waits.remove(Wait::Background, &self.client);
        socket::append(&mut self.output, self.client.session.borrow().protocol, &reply);
        Ok(())
    }
}
