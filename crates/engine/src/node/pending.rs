//! Reports operations that were not completed in time: abandoned, resolved or expired.

use super::Node;
use super::host::Host;
use crate::abandoned::{Abandoned, Resolved};
use crate::decide::call::Call;
use crate::keyspace::{ExpiredPending, KeyExcerpt};

impl Node {
    /// The abandoned records. The figures lag by less than a minute if [`Node::tick`] runs as often as it asks to.
    pub fn abandoned(&self) -> Abandoned {
        self.census.abandoned()
    }

    /// The pending records that have expired since the last call. Adds them to the counters.
    pub fn take_expired_pending(&mut self) -> ExpiredPending {
        let expired = self.keyspace.take_expired_pending();
        self.counters.idem_expired_pending += expired.count;
        expired
    }

    /// Handles a COMPLETE or ABORT that has ended an operation after its hold.
    #[cold]
    pub(super) fn note_resolved(&mut self, call: Call<'_>, resolved: Resolved, host: &mut dyn Host) {
        let key = call.arg(1);
        self.census.note_resolved(&self.keyspace, call.db, key, resolved);
        host.note_resolved(call.route, KeyExcerpt::new(call.db, key));
    }
}
