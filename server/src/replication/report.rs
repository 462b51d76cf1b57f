//! The messages from a link to the core loop.

use std::fmt;
use std::sync::mpsc::Sender;

use idem_replica::direct::DirectSender;
use idem_replica::first_copy::Copied;
use idem_replica::receiver::Receiver;
use idem_replica::{Link, LinkEvent};

/// A message from a link.
#[derive(Debug)]
pub(crate) enum Report {
    Event(LinkEvent),
    /// Whole records from the primary.
    Records(Vec<u8>),
    /// The finished copy. This is the link's last report.
    Copied(Box<Copied>),
    /// The core loop takes the socket.
    Direct(End),
}

/// This node's end of a link after the handshake.
pub(crate) enum End {
    /// The link's thread waits on the channel until the sender returns or is dropped.
    Sending(Box<DirectSender>, Sender<DirectSender>),
    Receiving(Box<Receiver>),
}

impl fmt::Debug for End {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("End")
    }
}

impl End {
    pub(super) fn link(&mut self) -> &mut Link {
        match self {
            End::Sending(sender, _) => &mut sender.link,
            End::Receiving(receiver) => &mut receiver.link,
        }
    }
}
