//! Notices a connection that leads to the wrong node.
//!
//! A client keeps its connection for a host name after the name has moved to another node. This node then redirects the
//! client to that name, or refuses its writes, for ever. Only a new connection resolves the name again.

use std::time::Duration;

use idem_protocol::UnixMs;

/// Both limits are above the cost of a failover or a move for a client that follows it.
const REPLIES_MAX: u32 = 10;
const DURATION_MAX: Duration = Duration::from_secs(3);

/// The `MOVED` and `READONLY` replies since the last data command that this node has served.
#[derive(Debug, Default)]
pub(crate) struct Redirects {
    count: u32,
    first_at: UnixMs,
}

impl Redirects {
    /// Takes the encoded reply of a data command. Returns whether the connection must close after it.
    #[inline]
    pub(crate) fn note(&mut self, reply: &[u8], now: UnixMs) -> bool {
        let Some(error) = reply.strip_prefix(b"-") else {
            self.count = 0;
            return false;
        };
        if !error.starts_with(b"MOVED ") && !error.starts_with(b"READONLY ") {
            return false;
        }
        if self.count == 0 {
            self.first_at = now;
        }
        self.count = self.count.saturating_add(1);
        let lasts = Duration::from_millis(now.get().saturating_sub(self.first_at.get()));
        self.count >= REPLIES_MAX && lasts >= DURATION_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The index of the first reply that closes the connection.
    fn closes_at(gap_ms: u64, replies: &[&str]) -> Option<u64> {
        let mut redirects = Redirects::default();
        let mut replies = (0..100).zip(replies.iter().cycle());
        let closing =
            replies.find(|(index, reply)| redirects.note(reply.as_bytes(), UnixMs::new(7 + index * gap_ms)));
        closing.map(|(index, _)| index)
    }

    #[test]
    fn only_many_redirects_over_seconds_close_a_connection() {
        assert_eq!(closes_at(100, &["-MOVED 1 a:1"]), Some(30));
        assert_eq!(closes_at(60_000, &["-READONLY You"]), Some(9));
        assert_eq!(closes_at(1000, &["-MOVED 1 a:1", "-CLUSTERDOWN The"]), Some(18));
        assert_eq!(closes_at(1, &["-MOVED 1 a:1"]), None);
        assert_eq!(closes_at(1000, &["-MOVED 1 a:1", "-MOVED 1 a:1", ":1"]), None);
        assert_eq!(closes_at(1000, &["-OOM command"]), None);
    }
}
