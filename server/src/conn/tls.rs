//! The TLS handshake of a client. The client is already registered, so `maxclients` and `CLIENT KILL` apply to it.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::timeout;

use super::socket::linger;
use crate::clients::{Client, Socket};
use crate::core::Shared;

/// A silent peer must not keep its share of `maxclients`.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Completes the handshake, and then serves the connection.
pub(super) async fn serve(shared: Rc<Shared>, socket: Socket, client: Rc<Client>) {
    let interrupted = async {
        while client.dropped().is_none() && !shared.is_stopping() {
            poll_fn(|context| client.poll_woken(context)).await;
        }
    };
    let ended = tokio::select! {
        biased;
        () = interrupted => None,
        ended = timeout(HANDSHAKE_TIMEOUT, socket.handshake()) => Some(ended),
    };
    let (socket, error) = match ended {
        Some(Ok((socket, Ok(())))) => {
            shared.core.borrow_mut().state.log_in_automatically(&client);
            shared
                .tasks
                .spawn(super::serve(Rc::clone(&shared), socket, client));
            return;
        }
        Some(Ok((socket, Err(error)))) => (Some(socket), Some(error)),
        Some(Err(_)) => {
            let text = format!("the client did not finish within {HANDSHAKE_TIMEOUT:?}");
            (None, Some(io::Error::new(ErrorKind::TimedOut, text)))
        }
        None => (None, None),
    };
    // A load balancer's health check connects and closes. That gives other kinds, and is not worth a line.
    let error = error.filter(|error| matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::TimedOut));
    {
        let state = &mut shared.core.borrow_mut().state;
        match (&error, client.dropped()) {
            (Some(error), _) => state.client_log.handshake_failed(&client, error),
            (None, Some(reason)) => state.client_log.dropped(&client, reason),
            (None, None) => {}
        }
        state.clients.remove(&client);
    }
    shared.wake_core();
    // A TCP reset could discard the alert that tells the client why.
    if let Some(socket) = error
        .and(socket)
        .and_then(|socket| shared.permits.linger(socket.end_tls()))
    {
        linger(socket).await;
    }
}
