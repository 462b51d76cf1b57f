//! The log lines about operations that have expired without a result.

use std::fmt;
use std::time::Instant;

use idem_engine::Node;
use idem_engine::keyspace::{Expired, KeyExcerpt};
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
        self.log_expired(ClientLine::ExpiredPending, &expired.without_keep, now, |key| {
            tracing::warn!(db = key.db, key = %Quoted(key), "a pending operation has expired and can run again");
        });
        self.log_expired(ClientLine::ExpiredSliding, &expired.sliding, now, |key| {
            tracing::info!(db = key.db, key = %Quoted(key), "a failed request has expired after its last retry");
        });
    }

    fn log_expired(&mut self, line: ClientLine, expired: &Expired, now: Instant, write: fn(&KeyExcerpt)) {
        for key in &expired.keys {
            self.client_log.write(line, now, || write(key));
        }
        self.client_log
            .suppress(line, expired.count - expired.keys.len() as u64);
    }
}
