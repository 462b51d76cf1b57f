//! Accepts connections.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use idem_transport::{AsyncStream, Tls};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpListener;

use super::tls;
use crate::clients;
use crate::clients::{DropReason, Endpoint};
use crate::core::{Shared, State};
use crate::os::tcp::canonical;

/// The delay after a failed `accept`, usually for lack of file descriptors. The connection stays queued, so the loop
/// would otherwise spin.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// The other tasks run after this many accepts. The runtime would allow 128, and under a flood of connections, each
/// step of an established client would wait for that many new ones.
const ACCEPT_BATCH: u64 = 32;

/// A connection that finds all permits taken looks again after this time.
const PERMIT_CHECK_EVERY: Duration = Duration::from_millis(1);

/// Idle time before the first TCP keepalive probe.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(300);
const KEEPALIVE_EVERY: Duration = Duration::from_secs(100);

/// A listening socket, with its certificates if it serves TLS.
pub(crate) struct Listener {
    pub(crate) socket: TcpListener,
    pub(crate) tls: Option<Tls>,
}

impl Listener {
    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(AsyncStream, SocketAddr)>> {
        let (stream, address) = ready!(self.socket.poll_accept(context))?;
        let address = canonical(address);
        // Both options are optimizations, so a failure does not close the connection.
        let _ = stream.set_nodelay(true);
        let keepalive = TcpKeepalive::new()
            .with_time(KEEPALIVE_AFTER)
            .with_interval(KEEPALIVE_EVERY);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
        Poll::Ready(Ok((AsyncStream::accept(stream, self.tls.as_ref())?, address)))
    }
}

/// Accepts until the run stops.
pub(crate) async fn accept(shared: Rc<Shared>, listeners: Rc<[Listener]>) {
    let mut logged_at = None;
    for (count, turn) in (1..).zip((0..listeners.len()).cycle()) {
        if count % ACCEPT_BATCH == 0 {
            tokio::task::yield_now().await;
        }
        // Each turn begins with another listener, so that a flood on one does not starve the others.
        let (later, first) = listeners.split_at(turn);
        let poll_any = |context: &mut Context<'_>| {
            let mut polls = first
                .iter()
                .chain(later)
                .map(|listener| listener.poll_accept(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        };
        let accepted = tokio::select! {
            biased;
            () = shared.stopped() => return,
            accepted = poll_fn(poll_any) => accepted,
        };
        match accepted {
            Ok((stream, address)) => place(&shared, stream, address).await,
            Err(error) => {
                let now = Instant::now();
                if logged_at.is_none_or(|at| now.duration_since(at) > Duration::from_secs(1)) {
                    logged_at = Some(now);
                    tracing::warn!("cannot accept a connection: {error}");
                }
                tokio::time::sleep(ERROR_PAUSE).await;
            }
        }
    }
}

/// Finds a permit for a new connection. Clients that have not logged in must not lock the users out, so they make room.
async fn place(shared: &Rc<Shared>, stream: AsyncStream, address: SocketAddr) {
    if !shared.permits.can_serve() {
        let oldest = |state: &State| {
            state
                .clients
                .logins
                .displaceable(state.config.options().maxclients)
        };
        displace(shared, oldest).await;
    }
    // Meanwhile, further connections wait in the kernel's queue, in their order of arrival.
    while !shared.permits.can_serve()
        && !shared.permits.can_reserve()
        && shared.core.borrow().state.clients.logins.has_pending_reserved()
    {
        displace(shared, |state| state.clients.logins.displaceable_reserved()).await;
        tokio::time::sleep(PERMIT_CHECK_EVERY).await;
    }
    let stream = match shared.permits.serve(stream) {
        Ok(socket) => return admit(shared, socket, address, Pool::Served),
        Err(stream) => stream,
    };
    match shared.permits.reserve(stream) {
        Some(socket) => admit(shared, socket, address, Pool::Reserved),
        None => shared.core.borrow_mut().state.note_refused(address),
    }
}

/// Closes the chosen client, and waits for its permit.
async fn displace(shared: &Shared, choose: impl FnOnce(&State) -> Option<u64>) {
    let Some(id) = choose(&shared.core.borrow().state) else {
        return;
    };
    let find = || shared.core.borrow().state.clients.get(id).cloned();
    // The client's task releases the permit when it next runs. Meanwhile, newer clients can log in.
    while let Some(client) = find() {
        client.disconnect(DropReason::Displaced);
        tokio::task::yield_now().await;
    }
}

/// The origin of a client's permit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pool {
    Served,
    Reserved,
}

/// Registers a new client and starts its task.
fn admit(shared: &Rc<Shared>, socket: clients::Socket, address: SocketAddr, pool: Pool) {
    let mut core = shared.core.borrow_mut();
    core.state.stats.count_accepted();
    let endpoint = Endpoint {
        address,
        local: socket.stream.tcp().local_addr().ok().map(canonical),
        descriptor: socket.stream.as_fd().as_raw_fd(),
    };
    let client = core.state.clients.add(endpoint, Instant::now());
    if pool == Pool::Reserved {
        core.state.clients.logins.reserve(client.id, &client.login);
    }
    let run = Rc::clone(shared);
    if socket.stream.is_tls() {
        // A TLS client gets the default user after its handshake. Until then, a new connection can displace it.
        core.state.clients.set_user(&client, None);
        shared.tasks.spawn(tls::serve(run, socket, client));
    } else {
        core.state.log_in_automatically(&client);
        shared.tasks.spawn(super::serve(run, socket, client));
    }
}
