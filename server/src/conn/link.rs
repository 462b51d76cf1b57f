//! Turns a connection into a link after `IDEMREPL`.

use std::rc::Rc;
use std::time::Duration;

use idem_protocol::repl::{self, Hello, Message};
use idem_transport::AsyncStream;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use crate::acl::User;
use crate::clients::Socket;
use crate::core::Shared;

/// A peer sends its hello at once. Silent sockets must not occupy the connections that members need.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// A hello with the longest history has 25 KB.
const HELLO_BYTES_MAX: usize = 32 << 10;

/// Passes the socket to the core. `input` holds the bytes after the command.
pub(super) async fn start(shared: Rc<Shared>, mut socket: Socket, mut input: Vec<u8>, user: Rc<User>) {
    let mut peer = None;
    if shared.core.borrow().state.role.is_cluster_node() {
        let Ok(Some(hello)) = timeout(HELLO_TIMEOUT, peek_hello(&mut socket.stream, &mut input)).await else {
            return tracing::debug!("a link ended without a valid hello");
        };
        peer = Some(hello);
    }
    if let Ok(stream) = socket.stream.into_std() {
        shared
            .core
            .borrow_mut()
            .serving()
            .accept_link(stream, input, peer.as_ref(), user.name());
        // The next tick lets the link send.
        shared.wake_core();
    }
}

/// Reads until `input` begins with a whole hello.
async fn peek_hello(stream: &mut AsyncStream, input: &mut Vec<u8>) -> Option<Hello> {
    while input.len() <= HELLO_BYTES_MAX {
        match repl::decode(input).ok()? {
            Some((Message::Hello(hello), _)) => return Some(hello),
            Some(_) => break,
            None => stream.read_buf(input).await.ok().filter(|count| *count > 0)?,
        };
    }
    None
}
