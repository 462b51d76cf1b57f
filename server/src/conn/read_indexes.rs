//! The replies of a cluster's primary that wait for a read index, in addition to the barrier.
//!
//! A reply that reveals data without a record of its own could come from a primary that was already replaced. It therefore
//! waits for a *read index*: the members must confirm a heartbeat that was sent after the command.
//!
//! The command has run, and its reply is already in the [`OutputBuffer`]. The connection notes the reply's position, and goes
//! on executing. Replies leave in order, so it suffices to hold the output from the lowest position that still waits.
//! [`ReadIndexes::release`] computes that position, and must precede every send.
//!
//! The wait has no timeout here, because the role state machine drops its clients after the failover timeout.

use std::collections::VecDeque;

use crate::clients::OutputBuffer;

/// The output positions of one connection, and the read index that the replies from there on wait for. Both increase.
#[derive(Debug, Default)]
pub(super) struct ReadIndexes(VecDeque<(u64, u64)>);

impl ReadIndexes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Holds the reply at `position`, and all later ones, until the members confirm `read_index`. Returns true for a new read index.
    pub(super) fn hold(&mut self, position: u64, read_index: u64) -> bool {
        let is_new = read_index > self.newest();
        if is_new {
            self.0.push_back((position, read_index));
        }
        is_new
    }

    /// The highest read index that a reply waits for, or 0.
    pub(super) fn newest(&self) -> u64 {
        self.0.back().map_or(0, |(_, read_index)| *read_index)
    }

    /// Lifts the holds up to the `confirmed` read index.
    pub(super) fn release(&mut self, confirmed: u64, output: &mut OutputBuffer) {
        while self
            .0
            .pop_front_if(|(_, read_index)| *read_index <= confirmed)
            .is_some()
        {}
        output.hold_from(self.0.front().map(|(position, _)| *position));
    }
}
