//! Accepts connections.
//!
//! Startup binds the socket early, so that a port conflict is found before the data directory changes. Listening begins
//! only after recovery. Until then, the kernel refuses clients instead of leaving them waiting.
//!
//! The listener does not limit its rate. Links wait in the same queue as clients. With a limit, a busy node accepted them
//! later than `failover-timeout-ms` during a burst of clients, and the failover never finished.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use idem_transport::{AsyncStream, Tls};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::net::{TcpListener, UnixListener};

use crate::clients::{Endpoint, UNIX_ADDRESS};
use crate::conn;
use crate::connection_limits;
use crate::core::Shared;
use crate::os::unix_socket::SocketFile;

/// The length of the kernel's accept queue.
const BACKLOG: i32 = 1024;

/// The delay after a failed `accept`, usually for lack of file descriptors. The connection stays queued, so the loop
/// would otherwise spin.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// Idle time before the first TCP keepalive probe.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(300);
const KEEPALIVE_EVERY: Duration = Duration::from_secs(100);

/// A bound socket that does not listen yet.
pub struct Bound(Socket);

/// Binds `address`.
///
/// # Errors
/// The port is in use or privileged, or the address is not local.
pub fn bind(address: SocketAddr) -> io::Result<Bound> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Allows a restart while old connections are in TIME_WAIT. Another listener on the port still causes an error.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(Bound(socket))
}

impl Bound {
    /// The bound address, including the port chosen for port 0.
    ///
    /// # Errors
    /// The operating system does not report the address.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.0
            .local_addr()?
            .as_socket()
            .ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
    }

    /// Starts listening. Requires a tokio runtime.
    ///
    /// # Errors
    /// Another socket already listens on the address.
    pub fn listen(self) -> io::Result<TcpListener> {
        self.0.listen(BACKLOG)?;
        TcpListener::from_std(self.0.into())
    }
}

/// A listening socket.
pub(crate) enum Listener {
    Tcp(TcpListener, Option<Tls>),
    Unix {
        _file: SocketFile,
        listener: UnixListener,
    },
}

impl Listener {
    /// Starts listening on a bound Unix socket.
    pub(crate) fn unix(file: SocketFile, socket: Socket) -> io::Result<Listener> {
        socket.listen(BACKLOG)?;
        Ok(Listener::Unix {
            _file: file,
            listener: UnixListener::from_std(socket.into())?,
        })
    }

    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(AsyncStream, SocketAddr)>> {
        match self {
            Listener::Tcp(listener, tls) => {
                let (stream, address) = ready!(listener.poll_accept(context))?;
                // Both options are optimizations, so a failure does not close the connection.
                let _ = stream.set_nodelay(true);
                let keepalive = TcpKeepalive::new()
                    .with_time(KEEPALIVE_AFTER)
                    .with_interval(KEEPALIVE_EVERY);
                let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
                Poll::Ready(Ok((AsyncStream::accept(stream, tls.as_ref())?, address)))
            }
            Listener::Unix { listener, .. } => listener
                .poll_accept(context)
                .map_ok(|(stream, _)| (stream.into(), UNIX_ADDRESS)),
        }
    }
}

/// Polls the listeners in turn, so that a flood on one does not starve the others.
fn poll_any(
    listeners: &mut [Listener],
    context: &mut Context<'_>,
) -> Poll<io::Result<(AsyncStream, SocketAddr)>> {
    listeners.rotate_left(1);
    listeners
        .iter()
        .map(|listener| listener.poll_accept(context))
        .find(Poll::is_ready)
        .unwrap_or(Poll::Pending)
}

/// Accepts until the shard stops. Returns the listeners if the server restarts, so that new clients wait in their queues.
pub(crate) async fn accept(shared: Rc<Shared>, mut listeners: Vec<Listener>) -> Option<Vec<Listener>> {
    let mut logged_at = None;
    let mut overflow = conn::Overflow::default();
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.stop.notified() => return shared.core.borrow().state.replication.restarting.then_some(listeners),
            accepted = poll_fn(|context| poll_any(&mut listeners, context)) => accepted,
        };
        if accepted.is_ok() && !shared.connection_limits.can_serve() {
            make_room(&shared).await;
        }
        match accepted {
            Ok((stream, address)) => match shared.connection_limits.serve(stream) {
                Ok(socket) => admit(&shared, socket, address),
                Err(stream) => overflow.handle(&shared, stream, address).await,
            },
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

/// Closes a client that has not logged in. Such clients must not lock the users out at `maxclients`.
async fn make_room(shared: &Shared) {
    let Some(id) = shared
        .core
        .borrow()
        .clients
        .displace(shared.options.get().maxclients)
    else {
        return;
    };
    // The client's task releases the permit when it next runs. Meanwhile, newer clients can log in.
    while shared.core.borrow().clients.get(id).is_some() {
        tokio::task::yield_now().await;
    }
}

/// Registers a new client and starts its task.
fn admit(shared: &Rc<Shared>, socket: connection_limits::Socket, address: SocketAddr) {
    let mut core = shared.core.borrow_mut();
    core.stats.count_accepted();
    let endpoint = Endpoint {
        address,
        local: socket.stream.tcp().and_then(|tcp| tcp.local_addr().ok()),
        descriptor: socket.stream.as_fd().as_raw_fd(),
    };
    let client = core.clients.add(endpoint, Instant::now());
    // A TLS client gets the default user after its handshake. Until then, a new connection can displace it.
    let user = core
        .state
        .acl
        .users
        .automatic()
        .filter(|_| !socket.stream.is_tls());
    core.clients.set_user(&client, user);
    tokio::task::spawn_local(conn::serve(Rc::clone(shared), socket, client));
}
