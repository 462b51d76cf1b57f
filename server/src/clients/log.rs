//! Rate limits for the log lines that a client can cause. A misbehaving client could otherwise fill the disk.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::client::{Client, DropReason};

/// The rate limit's window.
const WINDOW: Duration = Duration::from_secs(1);

/// Admits a fixed number of lines per second and counts the suppressed ones. The caller supplies the time.
#[derive(Debug)]
struct Throttle {
    lines_max: u32,
    /// The start of the current window. The first line after its end starts a new window.
    began: Option<Instant>,
    lines: u32,
    suppressed: u64,
}

impl Throttle {
    /// Admits `lines_max` lines per second, at least 1.
    const fn new(lines_max: u32) -> Throttle {
        Throttle {
            lines_max,
            began: None,
            lines: 0,
            suppressed: 0,
        }
    }

    /// Returns whether a line may be written now. Counts the line as suppressed otherwise.
    fn admit(&mut self, now: Instant) -> bool {
        if self.is_over(now) {
            self.began = Some(now);
            self.lines = 0;
        }
        let admitted = self.lines < self.lines_max;
        if admitted {
            self.lines += 1;
        } else {
            self.suppressed = self.suppressed.saturating_add(1);
        }
        admitted
    }

    /// Returns and resets the count of suppressed lines. Returns `None` if the count is 0 or the window is still open.
    fn take_suppressed(&mut self, now: Instant) -> Option<u64> {
        if self.is_over(now) { self.take_all() } else { None }
    }

    /// Returns and resets the count of suppressed lines, even if the window is still open.
    fn take_all(&mut self) -> Option<u64> {
        Some(std::mem::take(&mut self.suppressed)).filter(|suppressed| *suppressed > 0)
    }

    fn is_over(&self, now: Instant) -> bool {
        self.began
            .is_none_or(|began| now.saturating_duration_since(began) >= WINDOW)
    }
}

/// The kinds of log lines that a client can cause. Each kind has its own limit, so a flood hides only its own kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientLine {
    /// The server refused a connection because of `maxclients`.
    Refused,
    /// A TLS handshake failed.
    Handshake,
    /// The server closed a client for a protocol error or an oversized command.
    ProtocolError,
    /// The server dropped a client for a buffer limit or a timeout.
    Dropped,
    /// The server dropped a client that sent an HTTP request.
    Http,
    /// A snapshot started or finished. A client can send `SAVE` in a loop.
    Snapshot,
    /// A snapshot failed.
    SnapshotFailed,
    /// A login failed.
    LoginFailed,
    /// A changed option has caused a warning.
    Configured,
    /// A replica or an observer connected or disconnected.
    Link,
    /// A result file cannot be read or written, or its disk lacks space.
    ResultFailed,
    /// A file cannot be scrubbed.
    ScrubFailed,
    /// A pending record has expired.
    ExpiredPending,
    /// A sliding record has expired.
    ExpiredSliding,
}

impl ClientLine {
    const ALL: [ClientLine; 14] = [
        ClientLine::Refused,
        ClientLine::Handshake,
        ClientLine::ProtocolError,
        ClientLine::Dropped,
        ClientLine::Http,
        ClientLine::Snapshot,
        ClientLine::SnapshotFailed,
        ClientLine::LoginFailed,
        ClientLine::Configured,
        ClientLine::Link,
        ClientLine::ResultFailed,
        ClientLine::ScrubFailed,
        ClientLine::ExpiredPending,
        ClientLine::ExpiredSliding,
    ];

    const fn lines_max(self) -> u32 {
        match self {
            // One address is enough to find the sender.
            ClientLine::Http => 1,
            // Each of these lines is the only trace of its key, and the workers of one machine die together.
            ClientLine::ExpiredPending | ClientLine::ExpiredSliding => 100,
            _ => 10,
        }
    }

    /// Logs the number of suppressed lines, at their level.
    fn log_suppressed(self, count: u64) {
        match self {
            ClientLine::Refused => tracing::info!("client refused: … {count} more"),
            ClientLine::Handshake => tracing::warn!("TLS handshake failed: … {count} more"),
            ClientLine::ProtocolError => tracing::info!("closing client: … {count} more"),
            ClientLine::Dropped => tracing::info!("client dropped: … {count} more"),
            ClientLine::Http => tracing::warn!("client dropped for an HTTP request: … {count} more"),
            ClientLine::Snapshot => tracing::info!("snapshots: … {count} more lines"),
            ClientLine::SnapshotFailed => tracing::error!("snapshot failed: … {count} more lines"),
            ClientLine::LoginFailed => tracing::warn!("login failed: … {count} more"),
            ClientLine::Link => tracing::info!("replication links: … {count} more lines"),
            ClientLine::ResultFailed => tracing::error!("result files: … {count} more errors"),
            ClientLine::ScrubFailed => tracing::warn!("cannot scrub … {count} more files"),
            ClientLine::ExpiredPending => tracing::warn!("… {count} more pending operations have expired"),
            ClientLine::ExpiredSliding => tracing::info!("… {count} more failed requests have expired"),
            ClientLine::Configured => tracing::warn!("CONFIG SET: … {count} more warnings"),
        }
    }
}

/// Limits client-caused log lines per second and kind, followed by a count of the suppressed lines.
#[derive(Debug)]
pub struct ClientLog([Throttle; ClientLine::ALL.len()]);

impl Default for ClientLog {
    fn default() -> ClientLog {
        ClientLog(ClientLine::ALL.map(|kind| Throttle::new(kind.lines_max())))
    }
}

impl ClientLog {
    /// Calls `line` unless its kind is over the rate limit.
    pub fn write(&mut self, kind: ClientLine, now: Instant, line: impl FnOnce()) {
        let throttle = &mut self.0[kind as usize];
        // The count comes first to keep the log in chronological order.
        if let Some(count) = throttle.take_suppressed(now) {
            kind.log_suppressed(count);
        }
        if throttle.admit(now) {
            line();
        }
    }

    /// Counts `count` further lines as suppressed.
    pub(crate) fn suppress(&mut self, kind: ClientLine, count: u64) {
        self.0[kind as usize].suppressed += count;
    }

    /// Logs a connection that exceeds `maxclients`.
    pub fn refused(&mut self, address: SocketAddr, maxclients: usize) {
        self.write(ClientLine::Refused, Instant::now(), || {
            tracing::info!(%address, "client refused: maxclients ({maxclients}) are connected");
        });
    }

    /// Logs a failed TLS handshake.
    pub fn handshake_failed(&mut self, client: &Client, error: &std::io::Error) {
        self.write(ClientLine::Handshake, Instant::now(), || {
            tracing::warn!(id = client.id, address = %client.address, "TLS handshake failed: {error}");
        });
    }

    /// Logs a client that is closed for a protocol error.
    pub fn mistake(&mut self, client: &Client, text: &str) {
        self.write(ClientLine::ProtocolError, Instant::now(), || {
            tracing::info!(id = client.id, address = %client.address, "closing client: {text}");
        });
    }

    /// Logs a failed login. The line omits the name, which may be a misplaced password.
    pub fn login_failed(&mut self, address: SocketAddr) {
        self.write(ClientLine::LoginFailed, Instant::now(), || {
            tracing::warn!(%address, "login failed; ACL LOG names the user");
        });
    }

    /// Logs a dropped client.
    pub fn dropped(&mut self, client: &Client, reason: DropReason) {
        let Client { id, address, .. } = client;
        let now = Instant::now();
        if reason == DropReason::Http {
            self.write(
                ClientLine::Http,
                now,
                || tracing::warn!(id, %address, "client dropped: {reason}"),
            );
        } else {
            self.write(
                ClientLine::Dropped,
                now,
                || tracing::info!(id, %address, "client dropped: {reason}"),
            );
        }
    }

    /// Logs the suppressed counts of finished windows. The core calls this about once per second.
    pub fn report(&mut self, now: Instant) {
        for (throttle, kind) in self.0.iter_mut().zip(ClientLine::ALL) {
            if let Some(count) = throttle.take_suppressed(now) {
                kind.log_suppressed(count);
            }
        }
    }

    /// Logs all suppressed counts, for a shutdown.
    pub fn report_all(&mut self) {
        for (throttle, kind) in self.0.iter_mut().zip(ClientLine::ALL) {
            if let Some(count) = throttle.take_all() {
                kind.log_suppressed(count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientLine, ClientLog, Throttle};
    use std::time::{Duration, Instant};

    #[test]
    fn admits_ten_lines_per_second_and_counts_the_rest() {
        let mut throttle = Throttle::new(10);
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        // A thousand lines a second for three and a half seconds.
        let mut written = Vec::new();
        let mut reported = Vec::new();
        for ms in 0..3500 {
            reported.extend(throttle.take_suppressed(at(ms)).map(|count| (ms, count)));
            if throttle.admit(at(ms)) {
                written.push(ms);
            }
        }
        let expected: Vec<u64> = [0, 1000, 2000, 3000]
            .into_iter()
            .flat_map(|second| second..second + 10)
            .collect();
        assert_eq!(written, expected);
        assert_eq!(reported, [(1000, 990), (2000, 990), (3000, 990)]);
        // The last count is reported once, even if no further line arrives.
        assert_eq!(throttle.take_suppressed(at(3999)), None);
        assert_eq!(throttle.take_suppressed(at(4000)), Some(490));
        assert_eq!(throttle.take_suppressed(at(9000)), None);
        assert_eq!(throttle.take_all(), None);
    }

    #[test]
    fn admits_every_line_below_the_limit() {
        let mut throttle = Throttle::new(1);
        let start = Instant::now();
        for second in [0, 1, 2, 60] {
            assert!(throttle.admit(start + Duration::from_secs(second)));
            assert_eq!(
                throttle.take_suppressed(start + Duration::from_secs(second)),
                None
            );
        }
        assert!(!throttle.admit(start + Duration::from_secs(60)));
        // An earlier time counts toward the current window.
        assert!(!throttle.admit(start));
        assert_eq!(throttle.take_all(), Some(2));
    }

    #[test]
    fn each_kind_has_its_own_limit() {
        let mut log = ClientLog::default();
        let now = Instant::now();
        let mut written = [0; ClientLine::ALL.len()];
        for kind in ClientLine::ALL {
            for _ in 0..2000 {
                log.write(kind, now, || written[kind as usize] += 1);
            }
        }
        assert_eq!(written, ClientLine::ALL.map(ClientLine::lines_max));
    }
}
