//! The log lines about operations that have expired without a result.

use std::fmt;
use std::time::Instant;

use idem_engine::Node;
use idem_engine::keyspace::KeyExcerpt;
use idem_protocol::escape::escape;

use super::state::State;
use crate::clients::ClientLine;

/// A key in single quotes, in the notation of idemctl and walctl. A key cannot forge a line or a field.
struct Quoted<'a>(&'a KeyExcerpt);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rest = if self.0.is_truncated { "…" } else { "" };
        write!(f, "'{}'{rest}", escape(&self.0.bytes).replace('\'', "\\x27"))
    }
}

impl State {
    pub(super) fn log_expired_pending(&mut self, node: &mut Node, now: Instant) {
        let expired = node.take_expired_pending();
        let log = &mut self.client_log;
        for key in &expired.keys {
            log.write(ClientLine::ExpiredPending, now, || {
                tracing::warn!(db = key.db, key = %Quoted(key), "a pending operation has expired and can run again");
            });
        }
        log.suppress(
            ClientLine::ExpiredPending,
            expired.count - expired.keys.len() as u64,
        );
    }
}
