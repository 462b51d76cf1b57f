//! Opens the generator's connections.

use std::net::{SocketAddr, TcpStream};

use idem_harness::wait::TIMEOUT;
use idem_transport::{Stream, Tls};

/// The login of the connections that use TLS.
pub(super) const USER: &str = "app";
pub(super) const PASSWORD: &str = "benchmark-password";

pub(super) fn open_socket(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).expect("the server listens");
    socket
        .set_nodelay(true)
        .and_then(|()| socket.set_read_timeout(Some(TIMEOUT)))
        .expect("TCP has these options");
    socket
}

/// With `tls`, runs the handshake and verifies the server's certificate.
pub(super) fn start_stream(socket: TcpStream, tls: Option<&Tls>) -> Stream {
    Stream::connect(socket, tls, "127.0.0.1", TIMEOUT).expect("the TLS handshake succeeds")
}
