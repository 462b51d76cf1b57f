//! Ends a connection without losing the replies of executed commands.
//!
//! A client that loses a reply cannot tell whether its command has run. A plain close loses replies in two ways. A client
//! that writes its whole pipeline first cannot read before the server has taken all of it. And input that is unread at the
//! close, or arrives after it, causes a TCP reset, which drops the replies in the kernel's send buffer. A closing connection
//! therefore executes nothing more, but reads and discards input until it has sent its last reply.
//!
//! A shutdown must also end although clients keep sending. Each connection notes how many bytes have arrived, and answers
//! only the commands in those ([`Connection::read_in_flight`]). It then waits until the kernel has transmitted the replies.
//! If there are signs of a longer pipeline, it closes its sending side and discards input until the client closes or is
//! quiet. An idle client thus causes no delay, and `lifecycle/shutdown.rs` drops a client that takes too long.
//!
//! A logged-in client that is writing an oversized command gets the same time, so that it can read its error. Both stay
//! registered meanwhile, because shutdown does not wait for lingering sockets, and their permits are few. After QUIT or
//! any other protocol error, the socket only lingers briefly ([`socket::linger`]).
//!
//! A connection learns that its client has left by reading to the end of input. One that waits for a pause
//! may wait for ever, and dead clients would fill `maxclients`. It therefore keeps reading, and asks the kernel for a hang-up
//! once its query buffer is full.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};
use tokio::time::timeout;

use super::{Connection, Stopped, socket};
use crate::clients::{DropReason, Wait};

/// A client that is silent for this long has written its whole pipeline.
const QUIET: Duration = Duration::from_secs(1);

/// The time for the rest of an oversized command. Any other incomplete command gets the same time.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(60);

/// During shutdown, a connection checks the kernel's send buffer at this interval.
const TRANSMIT_CHECK_EVERY: Duration = Duration::from_millis(20);

/// A connection that cannot read checks for a disconnect at this interval.
const HANG_UP_CHECK_EVERY: Duration = Duration::from_secs(1);

impl Connection {
    pub(super) fn may_wait_forever(&self) -> bool {
        self.blocked.is_some_and(Wait::is_unbounded)
    }

    fn waits_without_reading(&self) -> bool {
        self.input.bytes().len() >= self.limits.query_bytes && self.may_wait_forever()
    }

    /// Whether a waiting client has closed its sending side.
    pub(super) fn has_left(&self) -> bool {
        self.eof || (self.waits_without_reading() && socket::has_hung_up(&self.socket.stream))
    }

    /// The latest time for the next [`Connection::has_left`].
    pub(super) fn hang_up_deadline(&self) -> Option<Instant> {
        self.waits_without_reading()
            .then(|| Instant::now() + HANG_UP_CHECK_EVERY)
    }

    /// Whether the connection accepts no further input.
    pub(super) fn ends(&self) -> bool {
        let stops = self.shared.is_stopping() && self.arrived == Some(0);
        self.eof || self.stopped == Stopped::Closing || stops
    }

    /// Whether shutdown needs another [`Connection::read_in_flight`].
    pub(super) fn has_input_in_flight(&self) -> bool {
        self.shared.is_stopping()
            && self.arrived != Some(0)
            && matches!(self.stopped, Stopped::NeedsInput | Stopped::Backpressure)
    }

    pub(super) async fn read_in_flight(&mut self) -> io::Result<()> {
        if self.arrived.is_none() {
            self.arrived = Some(self.socket.stream.arrived_bytes()?);
        }
        let left = self.arrived.unwrap_or(0);
        // These are the signs of a pipeline that may have more commands on their way.
        self.lingers |= left > 0 || !self.input.bytes().is_empty() || !self.output.sendable().is_empty();
        if left == 0 {
            return Ok(());
        }
        let before = self.input.bytes().len();
        self.read().await?;
        let count = self.input.bytes().len() - before;
        // The runtime may not have polled the socket since the bytes arrived. It does so during a yield.
        let retries = count == 0 && self.socket.stream.arrived_bytes()? > 0;
        // The count can be too high, as it is with TLS. Each retry uses up one byte, so that the retries end.
        self.arrived = Some(if count > 0 || retries {
            left.saturating_sub(count.max(1))
        } else {
            0
        });
        if retries || self.slice.has_read_enough() {
            self.yield_now().await;
        }
        Ok(())
    }

    /// Whether input can still arrive that nothing will use.
    pub(super) fn discards_input(&self) -> bool {
        self.ends() && !self.eof && !self.becomes_link
    }

    /// Reads once without waiting, and drops the bytes.
    pub(super) async fn discard(&mut self) -> io::Result<()> {
        poll_fn(|context| {
            let mut scratch = [0; 16 << 10];
            let mut buffer = ReadBuf::new(&mut scratch);
            if Pin::new(&mut self.socket.stream)
                .poll_read(context, &mut buffer)?
                .is_ready()
            {
                self.eof = buffer.filled().is_empty();
                self.lingers = true;
                self.slice.note_read(buffer.filled().len());
            }
            Poll::Ready(Ok(()))
        })
        .await
    }

    /// Returns the reason if the server drops the client before the kernel has transmitted all replies.
    pub(super) async fn finish_transmitting(&mut self) -> io::Result<Option<DropReason>> {
        while self.shared.is_stopping()
            && self.discards_input()
            && socket::has_untransmitted(&self.socket.stream)
        {
            if let Some(reason) = self.client.dropped() {
                return Ok(Some(reason));
            }
            if let Ok(ready) = timeout(TRANSMIT_CHECK_EVERY, self.ready()).await {
                ready?;
                self.discard().await?;
            }
            if self.slice.has_read_enough() {
                self.yield_now().await;
            }
        }
        Ok(None)
    }

    pub(super) fn delays_shutdown(&self) -> bool {
        self.shared.is_stopping() && self.lingers && self.discards_input() && !self.has_sent_shutdown
    }

    /// Closes the sending side. Then discards input until the client closes, is silent for [`QUIET`], or is dropped.
    /// Stops after [`DISCARD_TIME_MAX`] at the latest.
    pub(super) async fn discard_until_quiet(&mut self) -> io::Result<()> {
        self.socket.stream.shutdown().await?;
        let began = Instant::now();
        while !self.eof && self.client.dropped().is_none() && began.elapsed() < DISCARD_TIME_MAX {
            timeout(QUIET, self.ready()).await??;
            self.discard().await?;
            if self.slice.has_read_enough() {
                self.yield_now().await;
            }
        }
        Ok(())
    }
}
