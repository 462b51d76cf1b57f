//! The incoming links. Each one gets this node's gossip and the replies to its requests.

use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use idem_protocol::NodeId;
use idem_protocol::repl::{self, Message};
use idem_transport::Stream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::image::Image;
use crate::link::{Link, check_version, frame, hello};
use crate::message::{Call, Gossip, Notice};
use crate::peers::Pending;
use crate::runtime::Task;

pub(crate) const LINKS_MAX: usize = 32;
/// A link is not read while it has this many unanswered requests.
const UNANSWERED_MAX: usize = 32;
const SILENCE_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Inbound {
    /// The oldest link is first.
    links: Vec<(NodeId, Task)>,
    /// The newest gossip as a frame. A slow link skips older gossip.
    gossip: watch::Sender<Rc<[u8]>>,
    requests: mpsc::Sender<Pending>,
}

impl Inbound {
    pub(crate) fn new(requests: mpsc::Sender<Pending>) -> Inbound {
        Inbound {
            links: Vec::new(),
            gossip: watch::Sender::new(Rc::default()),
            requests,
        }
    }

    pub(crate) fn broadcast(&self, gossip: Gossip) {
        self.gossip
            .send_replace(frame(&Notice::Gossip(Box::new(gossip))).into());
    }

    pub(crate) fn accept(&mut self, stream: Stream, input: &[u8], image: &Image) {
        let Ok(Some((Message::Hello(peer), size))) = repl::decode(input) else {
            return;
        };
        let Ok(link) = Link::new(stream, input[size..].to_vec(), SILENCE_MAX) else {
            return;
        };
        self.links.retain(|(_, task)| task.is_running());
        if self.links.len() >= LINKS_MAX {
            // Unknown nodes must neither displace a voter nor lock it out.
            let is_voter = |id| image.raft.as_ref().is_some_and(|raft| raft.known.is_voter(id));
            let unknown = self.links.iter().position(|(id, _)| !is_voter(*id));
            self.links.remove(unknown.unwrap_or(0));
        }
        let served = serve(
            link,
            hello(image),
            check_version(&peer),
            self.gossip.subscribe(),
            self.requests.clone(),
        );
        // The connecting node reports a failure and reconnects.
        self.links
            .push((peer.node, Task::spawn(async { drop(served.await) })));
    }

    pub(crate) fn close_all(&mut self) {
        self.links.clear();
    }
}

async fn serve(
    mut link: Link,
    hello: Vec<u8>,
    compatibility: io::Result<()>,
    mut gossip: watch::Receiver<Rc<[u8]>>,
    requests: mpsc::Sender<Pending>,
) -> io::Result<Infallible> {
    // The hello tells a node of another version why its link ends.
    link.send(&hello).await?;
    compatibility?;
    gossip.mark_changed();
    let mut replies = JoinSet::new();
    loop {
        tokio::select! {
            call = link.receive(), if replies.len() < UNANSWERED_MAX => {
                if let Call::Request(number, envelope) = call? {
                    let (sender, reply) = oneshot::channel();
                    requests.send((envelope, sender)).await.map_err(|_| ErrorKind::BrokenPipe)?;
                    replies.spawn_local(async move { Notice::Reply(number, reply.await.ok()) });
                }
            }
            Some(reply) = replies.join_next() => link.send(&frame(&reply?)).await?,
            changed = gossip.changed() => {
                changed.map_err(io::Error::other)?;
                let bytes = gossip.borrow_and_update().clone();
                link.send(&bytes).await?;
            }
        }
    }
}
