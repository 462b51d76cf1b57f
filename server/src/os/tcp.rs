//! Binds a TCP port apart from listening on it.

use std::io;
use std::net::SocketAddr;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

/// The length of the kernel's accept queue.
pub(crate) const BACKLOG: i32 = 1024;

/// A bound socket that does not listen yet.
pub(crate) struct Bound(Socket);

/// Binds `address`.
///
/// # Errors
/// The port is in use or privileged, or the address is not local.
pub(crate) fn bind(address: SocketAddr) -> io::Result<Bound> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Allows a restart while old connections are in TIME_WAIT. Another listener on the port still causes an error.
    socket.set_reuse_address(true)?;
    // `::` also accepts IPv4, as it does for the gateway, whatever the system's default is.
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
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
    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.0
            .local_addr()?
            .as_socket()
            .ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
    }

    /// Starts listening. Requires a tokio runtime.
    ///
    /// # Errors
    /// Another socket already listens on the address.
    pub(crate) fn listen(self) -> io::Result<TcpListener> {
        self.0.listen(BACKLOG)?;
        TcpListener::from_std(self.0.into())
    }
}

/// A listener on `::` sees an IPv4 address as `::ffff:10.0.0.1`, which no operator would search for.
pub(crate) fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}
