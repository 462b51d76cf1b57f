//! A link that the core loop serves itself. [`super::links`] says when and why.

use std::io;
use std::os::fd::AsFd;
use std::task::Context;
use std::time::Instant;

use idem_protocol::UnixMs;
use idem_replica::follower::FollowerStep;
use idem_replica::log_stream::WaitsFor;
use idem_replica::{Backlog, LinkError, LinkEvent};
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::report::{End, Report};

pub(super) struct DirectLink {
    /// A duplicate, which only reports readiness.
    socket: TcpStream,
    end: End,
}

impl DirectLink {
    pub(super) fn new(mut end: End) -> io::Result<DirectLink> {
        // TLS may hold input that the socket no longer shows.
        end.link().is_readable = true;
        Ok(DirectLink {
            socket: TcpStream::from_std(end.link().as_fd().try_clone_to_owned()?.into())?,
            end,
        })
    }

    /// Whether [`DirectLink::receive`] or [`DirectLink::send`] can make progress. Otherwise the task is woken when they can.
    pub(super) fn poll_ready(&mut self, context: &mut Context<'_>) -> bool {
        let link = self.end.link();
        let clear = |interest| {
            drop(
                self.socket
                    .try_io(interest, || Err::<(), _>(io::ErrorKind::WouldBlock.into())),
            )
        };
        if self.socket.poll_read_ready(context).is_ready() {
            clear(Interest::READABLE);
            link.is_readable = true;
        }
        if link.has_output() && self.socket.poll_write_ready(context).is_ready() {
            clear(Interest::WRITABLE);
            return true;
        }
        self.has_input()
    }

    pub(super) fn has_input(&self) -> bool {
        match &self.end {
            End::Sending(sender, _) => sender.link.is_readable,
            End::Receiving(receiver) => receiver.link.is_readable && receiver.has_room(),
        }
    }

    /// Reads a bounded amount of input.
    pub(super) fn receive(&mut self, mut report: impl FnMut(Report)) -> Result<(), LinkError> {
        match &mut self.end {
            End::Sending(sender, _) => sender.receive(|event| report(Report::Event(event))),
            End::Receiving(receiver) => receiver.take_steps(|step| match step {
                FollowerStep::Records(records) => report(Report::Records(records)),
                FollowerStep::Time(time) => report(Report::Event(LinkEvent::Heartbeat(time))),
                FollowerStep::Counted(is_counted) => report(Report::Event(LinkEvent::Counted(is_counted))),
                _ => unreachable!("a stream has no other steps"),
            }),
        }
    }

    /// Sends all that is due. Returns false if the link must return to its thread.
    pub(super) fn send(&mut self, backlog: &Backlog, time: UnixMs) -> bool {
        match &mut self.end {
            End::Sending(sender, _) => match sender.send(backlog, time) {
                Ok(WaitsFor::NextGroup | WaitsFor::Socket) => true,
                // The thread meets an error again, and reports it.
                Ok(WaitsFor::Disk) | Err(_) => false,
            },
            End::Receiving(receiver) => {
                receiver.acknowledge();
                true
            }
        }
    }

    pub(super) fn heartbeat_at(&self) -> Option<Instant> {
        match &self.end {
            End::Sending(sender, _) => sender.heartbeat_at(),
            End::Receiving(_) => None,
        }
    }

    pub(super) fn return_to_thread(self) {
        if let End::Sending(sender, thread) = self.end {
            // The thread cannot end while it waits.
            let _ = thread.send(*sender);
        }
    }
}
