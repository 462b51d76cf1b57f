//! Handles connections above `maxclients`.
//!
//! A connection storm during a failover must not keep the other nodes out. A cluster node therefore reads the first bytes
//! before it refuses a connection. A node sends its request at once, so the oldest connection makes room for the newest.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;

use idem_protocol::resp::encode::Reply;
use idem_transport::AsyncStream;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_local, yield_now};
use tokio::time::timeout;

use super::{link, link_request};
use crate::clients::permits::Socket;
use crate::core::Shared;
use super::socket;

/// Handshakes have few permits, so a dead peer must release its permit soon.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// The tasks of a cluster node's refused connections, oldest first. Dropping a sender ends its task.
#[derive(Default)]
pub(crate) struct Overflow(VecDeque<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Overflow {
    /// Refuses the connection, unless it is a link to a cluster node. Never waits for a socket.
    pub(crate) async fn handle(&mut self, shared: &Rc<Shared>, stream: AsyncStream, address: SocketAddr) {
        let limits = &shared.connection_limits;
        if shared.core.borrow().state.replication.cluster.is_none() {
            count_refusal(shared, address);
            if let Some(socket) = limits.refuse(stream) {
                spawn_local(socket::refuse(socket));
            }
            return;
        }
        self.0.retain(|(_, task)| !task.is_finished());
        if !limits.can_refuse()
            && let Some((keep, task)) = self.0.pop_front()
        {
            // The runtime polls the sockets meanwhile, so a request that has arrived is not lost.
            yield_now().await;
            drop(keep);
            // The panic hook has already reported any panic of the task.
            let _ = task.await;
        }
        if let Some(socket) = limits.refuse(stream) {
            let (keep, evicted) = oneshot::channel();
            self.0.push_back((
                keep,
                spawn_local(screen(Rc::downgrade(shared), socket, address, evicted)),
            ));
        }
    }
}

fn count_refusal(shared: &Shared, address: SocketAddr) {
    let mut core = shared.core.borrow_mut();
    core.stats.count_rejected();
    core.client_log.refused(address, shared.options.get().maxclients);
}

async fn screen(
    shared: Weak<Shared>,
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
        shared.upgrade().inspect(|shard| count_refusal(shared, address));
        tokio::select! {
            biased;
            () = socket::refuse(socket) => {}
            () = std::future::ready(()), if evicted.is_terminated() => {}
            _ = evicted => {}
        }
        return;
    };
    if let Some(mut socket) = shared
        .upgrade()
        .and_then(|shard| shared.connection_limits.handshake(socket))
    {
        spawn_local(timeout(HELLO_TIMEOUT, async move {
            if socket::send_first(&mut socket.stream, &Reply::Ok).await.is_ok() {
                link::start(shared, socket, input, user).await;
            }
        }));
    }
}
