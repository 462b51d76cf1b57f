//! Queues Pub/Sub messages for their subscribers.

use std::rc::Rc;

use idem_protocol::Lsn;
use idem_protocol::resp::Protocol;

use super::Core;
use crate::pubsub::Publication;

impl Core {
    /// Queues a message that waits for `lsn`. Returns the number of newly scheduled subscribers and the queued bytes.
    /// The caller must wake the subscribers.
    pub(crate) fn deliver(&mut self, publication: &Publication, lsn: Lsn) -> (usize, usize) {
        let (mut subscribers, mut message_bytes) = (0, 0);
        let limit = self.config.options().client_output_buffer_limit;
        for (pattern, receivers) in self.state.pubsub.receivers(publication) {
            // Encode the message at most once per protocol.
            let (mut resp2, mut resp3) = (None, None);
            for id in receivers {
                let Some(client) = self.clients.get(*id).map(Rc::clone) else {
                    continue;
                };
                let protocol = client.session.borrow().protocol;
                let frame = match protocol {
                    Protocol::Resp2 => &mut resp2,
                    Protocol::Resp3 => &mut resp3,
                };
                let frame = frame.get_or_insert_with(|| Rc::from(publication.encode(pattern, protocol)));
                subscribers += usize::from(!client.wake_scheduled.get());
                message_bytes += self.clients.deliver(&client, frame, lsn, limit);
            }
        }
        (subscribers, message_bytes)
    }
}
