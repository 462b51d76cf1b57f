//! The TLS handshake of a client. The client is already registered, so `maxclients` and `CLIENT KILL` apply to it.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::Connection;

/// A silent peer must not keep its share of `maxclients`.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

impl Connection {
    /// Returns false if a shutdown or a disconnect interrupts the handshake.
    pub(super) async fn handshake(&mut self) -> io::Result<bool> {
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        while self.client.dropped().is_none() && !self.shared.is_stopping() {
            let result = tokio::select! {
                biased;
                result = timeout_at(deadline, self.socket.stream.handshake()) => result,
                () = poll_fn(|context| self.client.poll_woken(context)) => continue,
            };
            let error = match result {
                Ok(Ok(())) => {
                    let core = &mut *self.shared.core.borrow_mut();
                    core.state
                        .clients
                        .set_user(&self.client, core.state.acl.users.automatic());
                    return Ok(true);
                }
                Ok(Err(error)) => error,
                Err(_) => io::Error::new(
                    ErrorKind::TimedOut,
                    format!("the client did not finish within {HANDSHAKE_TIMEOUT:?}"),
                ),
            };
            // A load balancer's health check connects and closes. That gives other kinds, and is not worth a line.
            if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::TimedOut) {
                self.shared
                    .core
                    .borrow_mut()
                    .state
                    .client_log
                    .handshake_failed(&self.client, &error);
                // A TCP reset could discard the alert that tells the client why.
                self.lingers = true;
            }
            return Err(error);
        }
        Ok(false)
    }
}
