//! A DELIBERATE BUG, compiled only with the `sabotage` feature and never released. The tests of replication must detect it.
//!
//! [`SabotagedFollower`] wraps the real [`Follower`], and takes its name in builds with this feature. The bug falsifies
//! messages before the real follower checks them. Without the bug, the wrapper changes nothing.

use std::ops::Deref;

use idem_protocol::Lsn;
use idem_protocol::repl::{self, Hello, Message};

use super::machine::{Fence, Follower, FollowerStep};
use crate::error::LinkError;
use crate::history::newest_epoch;

/// A [`Follower`] that may ignore epochs.
#[derive(Debug)]
pub struct SabotagedFollower {
    real: Follower,
    ignores_epochs: bool,
}

impl Deref for SabotagedFollower {
    type Target = Follower;

    fn deref(&self) -> &Follower {
        &self.real
    }
}

impl SabotagedFollower {
    fn wrap(real: Follower) -> SabotagedFollower {
        SabotagedFollower {
            real,
            ignores_epochs: false,
        }
    }

    /// See [`Follower::new`].
    pub fn new(local: Hello) -> SabotagedFollower {
        SabotagedFollower::wrap(Follower::new(local))
    }

    /// See [`Follower::in_cluster`].
    pub fn in_cluster(local: Hello, fence: Fence, can_truncate: bool, committed: Lsn) -> SabotagedFollower {
        SabotagedFollower::wrap(Follower::in_cluster(local, fence, can_truncate, committed))
    }

    /// See [`Follower::for_repair`].
    pub fn for_repair(local: Hello) -> SabotagedFollower {
        SabotagedFollower::wrap(Follower::for_repair(local))
    }

    /// Accepts the records of any epoch.
    pub fn ignore_epochs(&mut self) {
        self.ignores_epochs = true;
    }

    /// See [`Follower::receive`].
    pub fn receive(&mut self, input: &mut &[u8]) -> Result<Option<FollowerStep>, LinkError> {
        if !self.ignores_epochs || self.real.file_bytes_left > 0 {
            return self.real.receive(input);
        }
        while let Some((mut message, length)) = repl::decode(input)? {
            *input = &input[length..];
            if let Message::Heartbeat { epoch, .. } | Message::LogData { epoch, .. } = &mut message {
                *epoch = newest_epoch(self.real.primary());
            }
            if let Some(step) = self.real.handle(message)? {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }
}
