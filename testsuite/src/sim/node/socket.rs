//! The primary's end of a simulated connection. Like TCP, it accepts only a few bytes while the replica reads none.

use std::io;

use idem_protocol::repl::{self, Message};
use idem_replica::log_stream::Socket;

use crate::sim::env::Env;
use crate::sim::network::{Packet, Plane};

/// The kernel's buffers hold a few records.
const BUFFER_BYTES: usize = 400;

/// Writes of the same moment share a packet, until it has this size.
const PACKET_BYTES: usize = 700;

pub(super) struct SimSocket {
    pub(super) connection: u64,
    from: usize,
    pub(super) to: usize,
    /// The bytes that the kernel has not accepted.
    pub(super) output: Vec<u8>,
    /// The accepted bytes, until [`SimSocket::transmit`].
    packets: Vec<Vec<u8>>,
    room_bytes: usize,
}

impl SimSocket {
    pub(super) fn new(connection: u64, from: usize, to: usize) -> SimSocket {
        SimSocket {
            connection,
            from,
            to,
            output: Vec::new(),
            packets: Vec::new(),
            room_bytes: usize::MAX,
        }
    }

    /// Finds out how much the next writes may add.
    pub(super) fn poll(&mut self, env: &mut Env<'_>) {
        let channel = env.network.channel(Plane::Data, self.from, self.to);
        self.room_bytes = if channel.is_stuck(env.now) {
            self.room_bytes.min(BUFFER_BYTES)
        } else {
            usize::MAX
        };
    }

    /// Passes the accepted bytes to the network.
    pub(super) fn transmit(&mut self, env: &mut Env<'_>) {
        while !self.packets.is_empty() {
            let bytes = self.packets.remove(0);
            env.send(self.from, self.to, Packet::Bytes(self.connection, bytes));
        }
    }

    pub(super) fn close(self, env: &mut Env<'_>) {
        env.send(self.from, self.to, Packet::Close(self.connection));
    }
}

impl Socket for SimSocket {
    fn queue(&mut self, message: &Message<'_>) {
        repl::encode(message, &mut self.output);
    }

    /// Accepts all or nothing, because a packet holds whole messages.
    fn flush(&mut self) -> io::Result<bool> {
        if !self.output.is_empty() && self.output.len() <= self.room_bytes {
            self.room_bytes -= self.output.len();
            match self.packets.last_mut() {
                Some(packet) if packet.len() < PACKET_BYTES => packet.append(&mut self.output),
                _ => self.packets.push(std::mem::take(&mut self.output)),
            }
        }
        Ok(self.output.is_empty())
    }
}
