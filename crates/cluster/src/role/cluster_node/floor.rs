//! The committed floor: the part of the local log that this node knows to be committed.
//!
//! Every correct primary has these records. One that lacks them has started from an old copy of a directory, so the node
//! must not follow it. A node whose own log ends below its floor does not start with that log.

use std::time::Duration;

use idem_protocol::Lsn;

use crate::role::effect::Effect;
use crate::role::local::Local;

/// Each store costs two syncs.
const STORE_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Floor {
    lsn: Lsn,
    stored: Lsn,
    store_at: Duration,
}

impl Floor {
    pub(super) fn new(stored: Lsn) -> Floor {
        Floor {
            lsn: stored,
            stored,
            store_at: Duration::ZERO,
        }
    }

    pub(super) fn lsn(&self) -> Lsn {
        self.lsn
    }

    /// `committed` refers to a history of which the local log is a prefix.
    pub(super) fn tick(&mut self, committed: Lsn, local: &mut Local) {
        let log = local.inputs.log;
        let now = local.inputs.now;
        self.lsn = self.lsn.max(committed.min(log.synced));
        if self.lsn > self.stored && (now >= self.store_at || local.is_closing) {
            self.stored = self.lsn;
            self.store_at = now + STORE_EVERY;
            local.emit(Effect::StoreCommitted(self.lsn));
        }
    }
}
