//! Reports operations that were not completed in time: abandoned or expired.

use super::Node;
use crate::abandoned::Abandoned;
use crate::keyspace::ExpiredPending;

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
}
