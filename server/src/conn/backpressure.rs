//! Decides how far execution may run ahead of a client's reading, and when the client has stopped reading.
//!
//! | unsent replies | the connection |
//! |---|---|
//! | up to [`AHEAD_BYTES`] | executes commands |
//! | up to `client-output-buffer-limit` | executes commands if requests pile up or the socket has stalled |
//! | more | executes nothing, and closes when the client takes no byte for [`FULL_AFTER`] |
//!
//! The middle row serves clients that write a whole pipeline before they read. A client that is already reading would gain
//! nothing from a larger buffer.

use std::io;
use std::time::{Duration, Instant};

use idem_transport::AsyncStream;

use super::limits::ClientLimits;
use super::socket;
use crate::clients::{FULL_AFTER, OutputBuffer};

/// Enough unsent replies to keep a socket busy. As many bytes of waiting requests indicate a long pipeline.
const AHEAD_BYTES: usize = 1 << 20;

/// A socket that is not writable for this long has stalled. The connection then probes it at this interval.
const PROBE_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Backpressure {
    /// Set while the socket refuses released replies.
    probe_at: Option<Instant>,
    is_stalled: bool,
    /// Since when the client is above its output limit and has taken no byte.
    full_since: Option<Instant>,
    has_timed_out: bool,
}

impl Backpressure {
    /// Whether the next command may run. `query_bytes` is the input that is not executed yet.
    pub(super) fn has_room(&self, unsent_bytes: usize, query_bytes: usize, limits: &ClientLimits) -> bool {
        unsent_bytes <= limits.output_bytes
            && (unsent_bytes <= AHEAD_BYTES
                || self.is_stalled
                || query_bytes >= AHEAD_BYTES.min(limits.query_bytes))
    }

    /// Sends released replies and returns their size. Reads the clock only if the socket is full.
    pub(super) fn send(
        &mut self,
        stream: &mut AsyncStream,
        output: &mut OutputBuffer,
        limits: &ClientLimits,
    ) -> io::Result<usize> {
        let mut sent = socket::send(stream, output)?;
        // A reply that waits for the log or for replicas is not the client's fault.
        let is_refused = !output.sendable().is_empty();
        if sent > 0 || !is_refused {
            *self = Backpressure::default();
        }
        if !is_refused {
            return Ok(sent);
        }
        let now = Instant::now();
        let probe_at = *self.probe_at.get_or_insert(now + PROBE_EVERY);
        let probes = now >= probe_at;
        if probes {
            self.probe_at = Some(now + PROBE_EVERY);
            self.is_stalled = true;
            sent += socket::probe(stream, output)?;
        }
        let since = self.full_since.filter(|_| sent == 0).unwrap_or(now);
        self.full_since = (output.unsent_bytes() > limits.output_bytes).then_some(since);
        // Only a failed probe proves that the client took nothing. The server itself may have been suspended.
        self.has_timed_out = probes && self.full_since.is_some_and(|since| now - since >= FULL_AFTER);
        Ok(sent)
    }

    /// The latest time for the next [`Backpressure::send`].
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.probe_at
    }

    /// Whether the connection must close.
    pub(super) fn has_timed_out(&self) -> bool {
        self.has_timed_out
    }
}
