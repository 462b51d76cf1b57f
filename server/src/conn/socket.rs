//! Writes to client sockets and closes them.
//!
//! Only [`send`] and [`probe`] write to a socket. They take an [`OutputBuffer`], so no byte can bypass the barrier.
//! With TLS, a byte stays in that buffer until the kernel has its ciphertext.

use std::io;
use std::net::Shutdown;
use std::time::Duration;

use idem_protocol::lsn::Lsn;
use idem_protocol::resp::Protocol;
use idem_protocol::resp::encode::{Reply, encode};
use idem_transport::AsyncStream;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::clients::{OutputBuffer, Socket};
use crate::os::platform;

/// How long a closing connection discards input. Unread input would cause a TCP reset, and the client might lose the
/// last reply.
const LINGER: Duration = Duration::from_millis(500);

/// Maximum bytes discarded while lingering.
const LINGER_BYTES_MAX: usize = 4 << 20;

/// Writes as many released bytes as the socket accepts, and returns their count.
pub(super) fn send(stream: &mut AsyncStream, output: &mut OutputBuffer) -> io::Result<usize> {
    send_with(output, |bytes| stream.try_write(bytes))
}

/// Like [`send`], even if the socket is not reported as writable. Linux reports that only when a third of the send
/// buffer is free, which can take a slow reader minutes.
pub(super) fn probe(stream: &mut AsyncStream, output: &mut OutputBuffer) -> io::Result<usize> {
    send_with(output, |bytes| stream.force_write(bytes))
}

fn send_with(
    output: &mut OutputBuffer,
    mut write: impl FnMut(&[u8]) -> io::Result<usize>,
) -> io::Result<usize> {
    let mut sent = 0;
    while !output.sendable().is_empty() {
        match write(output.sendable()) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => {
                output.sent(count);
                sent += count;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(sent)
}

/// Whether the kernel holds bytes that it has not transmitted. Call it only after the last reply: it slows down writes.
pub(super) fn has_untransmitted(stream: &AsyncStream) -> bool {
    // With this option, a socket is writable only without such bytes. The direct query, an ioctl, needs `unsafe`.
    platform::block_writes_until_transmitted(&SockRef::from(stream)).is_ok()
        && !has_event(stream, PollFlags::OUT)
}

/// Closes the sending side, so that the client reads an orderly end after its last reply.
///
/// A command can arrive between the last read and the close. The close alone would then send only a TCP reset.
pub(super) fn end_replies(stream: &AsyncStream) {
    // The socket closes next, so errors do not matter.
    let _ = SockRef::from(stream).shutdown(Shutdown::Write);
}

/// Whether the client has closed its sending side or reset the connection, even behind unread input.
pub(super) fn has_hung_up(stream: &AsyncStream) -> bool {
    has_event(stream, platform::PEER_HUNG_UP)
}

/// Asks the kernel without waiting. A broken connection has every event.
fn has_event(stream: &AsyncStream, event: PollFlags) -> bool {
    poll(&mut [PollFd::new(stream, event)], Some(&Timespec::default())) == Ok(1)
}

/// Appends a reply that reveals no data. It still waits for earlier replies.
pub(super) fn append(output: &mut OutputBuffer, protocol: Protocol, reply: &Reply<'_>) {
    encode(reply, protocol, output.buffer());
    output.mark(Lsn::ZERO);
}

/// An error reply: `ERR`, then the text.
pub(super) fn append_error(output: &mut OutputBuffer, protocol: Protocol, text: &str) {
    append(output, protocol, &Reply::Error(format!("ERR {text}").into()));
}

/// Closes the sending side, then briefly discards input until the client closes too.
pub(super) async fn linger(mut socket: Socket) {
    let stream = &mut socket.stream;
    let drain = async {
        stream.shutdown().await?;
        let mut dropped = 0;
        // An array would be part of every connection's task.
        let mut scratch = vec![0_u8; 4096];
        while dropped < LINGER_BYTES_MAX {
            match stream.read(&mut scratch).await? {
                0 => break,
                count => dropped += count,
            }
        }
        io::Result::Ok(())
    };
    // The socket closes next, so errors do not matter.
    let _ = tokio::time::timeout(LINGER, drain).await;
}
