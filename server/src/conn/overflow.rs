//! Handles connections above `maxclients`.
//!
//! A connection storm during a failover must not keep the other nodes out. A cluster node therefore reads the first bytes
//! before it refuses a connection. A node sends its request at once, so the oldest connection makes room for the newest.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use idem_protocol::resp::encode::Reply;
use idem_transport::AsyncStream;
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, yield_now};
use tokio::time::timeout;

use super::{link, link_request, socket};
use crate::clients::Socket;
use crate::core::Shared;

/// Handshakes have few permits, so a dead peer must release its permit soon.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// The tasks of a cluster node's refused connections, oldest first. Dropping a sender ends its task.
#[derive(Default)]
pub(super) struct Overflow(VecDeque<(oneshot::Sender<()>, AbortHandle)>);

impl Overflow {
    /// Refuses the connection, unless it is a link to a cluster node. Never waits for a socket.
    pub(super) async fn handle(&mut self, shared: &Rc<Shared>, stream: AsyncStream, address: SocketAddr) {
        let permits = &shared.permits;
        if !shared.core.borrow().state.role.is_cluster_node() {
            count_refusal(shared, address);
            if let Some(socket) = permits.refuse(stream) {
                shared.tasks.spawn(socket::refuse(socket));
            }
            return;
        }
        self.0.retain(|(_, task)| !task.is_finished());
        if !permits.can_refuse()
            && let Some((keep, task)) = self.0.pop_front()
        {
            // The runtime polls the sockets meanwhile, so a request that has arrived is not lost.
            yield_now().await;
            drop(keep);
            while !task.is_finished() {
                yield_now().await;
            }
        }
        if let Some(socket) = permits.refuse(stream) {
            let (keep, evicted) = oneshot::channel();
            let task = shared
                .tasks
                .spawn(screen(Rc::clone(shared), socket, address, evicted));
            self.0.push_back((keep, task));
        }
    }
}

fn count_refusal(shared: &Shared, address: SocketAddr) {
    let mut core = shared.core.borrow_mut();
    core.state.stats.count_rejected();
    core.state
        .client_log
        .refused(address, shared.options.get().maxclients);
}

async fn screen(
    shared: Rc<Shared>,
    mut socket: Socket,
    address: SocketAddr,
    mut evicted: oneshot::Receiver<()>,
) {
    let request = tokio::select! {
        biased;
        request = link_request::read(&shared, &mut socket, address) => request,
        _ = &mut evicted => None,
    };
    let Some((user, input)) = request else {
        count_refusal(&shared, address);
        tokio::select! {
            biased;
            () = socket::refuse(socket) => {}
            () = std::future::ready(()), if evicted.is_terminated() => {}
            _ = evicted => {}
        }
        return;
    };
    if let Some(mut socket) = shared.permits.handshake(socket) {
        let run = Rc::clone(&shared);
        let link = async move {
            if socket::send_first(&mut socket.stream, &Reply::Ok).await.is_ok() {
                link::start(run, socket, input, user).await;
            }
        };
        shared
            .tasks
            .spawn(async { drop(timeout(HELLO_TIMEOUT, link).await) });
    }
}
