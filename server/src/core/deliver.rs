//! Queues Pub/Sub messages for their subscribers.

use idem_protocol::Lsn;

use super::Core;
use crate::pubsub::Publication;

impl Core {
    /// Queues a message that waits for `lsn`. Returns the number of newly scheduled subscribers and the queued bytes.
    /// The caller must wake the subscribers.
    pub(crate) fn deliver(&mut self, publication: &Publication, lsn: Lsn) -> (usize, usize) {
        let limit = self.config.options().client_output_buffer_limit;
        self.clients
            .publish(publication, self.state.pubsub.receivers(publication), lsn, limit)
    }
}
