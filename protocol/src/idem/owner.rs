//! The owner of an attempt, in the format that all libraries share:
//!
//! ```text
//! idemd1:[enc-RING-][http-|http-gateway-][repeatable-]TOKEN@HOST:PID
//! ```
//!
//! The parts in brackets are its *marks*. A plain driver can send any owner, so an owner has marks only if all of it has this format.

use std::fmt;

use super::TOKEN_BYTES_MAX;
use super::keep::FORGOTTEN_SUFFIX;

const VERSION: &[u8] = b"idemd1:";
const HEX_DIGITS: &[u8] = b"0123456789abcdef";
/// The hexadecimal digits of an owner's random token.
pub const TOKEN_DIGITS: usize = 32;
/// The hexadecimal digits that name a key ring.
pub const RING_MARK_BYTES: usize = 8;
const REPEATABLE_MARK: &[u8] = b"repeatable-";
/// The server needs room for its suffix.
const OWNER_BYTES_MAX: usize = TOKEN_BYTES_MAX - FORGOTTEN_SUFFIX.len();
/// A shortened host keeps its end, because the names of one service's pods differ only there.
const HOST_END_BYTES: usize = 10;
const PID_DIGITS_MAX: usize = 10;

/// The facts that an executor writes before its random token. A pending record has no other place for them, and idemctl needs them
/// to resolve it correctly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnerMarks<'a> {
    /// The mark of the key ring, if the attempt encrypts its result.
    pub ring: Option<&'a [u8]>,
    /// What has begun the attempt.
    pub kind: OwnerKind,
    /// The whole work is safe to run again, so a repeatable retry may take the attempt over.
    pub is_repeatable: bool,
}

/// What has begun an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerKind {
    /// An ordinary call, or a client without one of our libraries.
    Plain,
    /// An HTTP adapter. The key contains a hash, and the result is an envelope.
    Http,
    /// The gateway, which is an HTTP adapter with one known derived key.
    Gateway,
}

/// The process that has begun an attempt. The owner does not say whether that process still runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Worker<'a> {
    /// The host's name, which may be shortened. It has only the bytes `A-Za-z0-9._-`, so it needs no escaping.
    pub host: &'a str,
    /// The process id on that host.
    pub pid: u64,
}

impl<'a> Worker<'a> {
    /// The worker that `owner` names. An owner in another format names no worker.
    ///
    /// Neither does the owner of a forgotten record, which comes from the caller that has asked, and not from the lost attempt.
    /// The process id 0 marks a record that idemctl has written.
    pub fn of(owner: &'a [u8]) -> Option<Worker<'a>> {
        let (_, worker) = OwnerMarks::parse(owner)?;
        (!owner.ends_with(FORGOTTEN_SUFFIX) && worker.pid != 0).then_some(worker)
    }
}

/// `web-3 (pid 4711)`. The owner's own `web-3:4711` would look like a port.
impl fmt::Display for Worker<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (pid {})", self.host, self.pid)
    }
}

impl OwnerKind {
    fn mark(self) -> &'static [u8] {
        match self {
            OwnerKind::Plain => b"",
            OwnerKind::Http => b"http-",
            OwnerKind::Gateway => b"http-gateway-",
        }
    }
}

impl<'a> OwnerMarks<'a> {
    const NONE: OwnerMarks<'static> = OwnerMarks {
        ring: None,
        kind: OwnerKind::Plain,
        is_repeatable: false,
    };

    /// The marks of `owner`. An owner in another format has no marks.
    pub fn of(owner: &'a [u8]) -> OwnerMarks<'a> {
        OwnerMarks::parse(owner).map_or(OwnerMarks::NONE, |(marks, _)| marks)
    }

    fn parse(owner: &'a [u8]) -> Option<(OwnerMarks<'a>, Worker<'a>)> {
        let owner = owner.strip_suffix(FORGOTTEN_SUFFIX).unwrap_or(owner);
        let mut rest = owner.strip_prefix(VERSION)?;
        let mut marks = OwnerMarks::NONE;
        if let Some(after) = rest.strip_prefix(b"enc-") {
            let (ring, after) = split_hex(after, RING_MARK_BYTES)?;
            marks.ring = Some(ring);
            rest = after.strip_prefix(b"-")?;
        }
        // The gateway's mark begins with that of `Http`, so it comes first.
        marks.kind = [OwnerKind::Gateway, OwnerKind::Http]
            .into_iter()
            .find(|kind| rest.starts_with(kind.mark()))
            .unwrap_or(OwnerKind::Plain);
        rest = &rest[marks.kind.mark().len()..];
        if let Some(after) = rest.strip_prefix(REPEATABLE_MARK) {
            marks.is_repeatable = true;
            rest = after;
        }
        let (_token, rest) = split_hex(rest, TOKEN_DIGITS)?;
        let (host, pid) = str::from_utf8(rest).ok()?.strip_prefix('@')?.split_once(':')?;
        let is_host = !host.is_empty() && host.bytes().all(is_host_byte);
        let is_pid =
            (1..=PID_DIGITS_MAX).contains(&pid.len()) && pid.bytes().all(|byte| byte.is_ascii_digit());
        let pid = pid.parse().ok()?;
        (is_host && is_pid).then_some((marks, Worker { host, pid }))
    }

    /// The owner with these marks. `token` must have 32 lowercase hexadecimal digits.
    pub fn owner(self, token: &[u8], host: &[u8], pid: u32) -> Vec<u8> {
        let mut owner = Vec::with_capacity(OWNER_BYTES_MAX);
        owner.extend(VERSION);
        if let Some(ring) = self.ring {
            owner.extend([b"enc-", ring, b"-"].concat());
        }
        owner.extend(self.kind.mark());
        if self.is_repeatable {
            owner.extend(REPEATABLE_MARK);
        }
        owner.extend(token);
        owner.push(b'@');
        let end = format!(":{pid}");
        let room_bytes = OWNER_BYTES_MAX - owner.len() - end.len();
        let host = fit_host(host, room_bytes).into_iter().flatten();
        owner.extend(host.map(|&byte| if is_host_byte(byte) { byte } else { b'_' }));
        owner.extend(end.as_bytes());
        owner
    }
}

/// The pieces of a name for `host` that has 1 to `room_bytes` bytes.
fn fit_host(host: &[u8], room_bytes: usize) -> [&[u8]; 3] {
    match host.len() {
        0 => [b"unknown", b"", b""],
        bytes if bytes <= room_bytes => [host, b"", b""],
        bytes => {
            let start_bytes = room_bytes - "..".len() - HOST_END_BYTES;
            [&host[..start_bytes], b"..", &host[bytes - HOST_END_BYTES..]]
        }
    }
}

fn is_host_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"._-".contains(&byte)
}

/// Splits `bytes` after its first `digits` bytes, if those are lowercase hexadecimal digits.
fn split_hex(bytes: &[u8], digits: usize) -> Option<(&[u8], &[u8])> {
    bytes
        .split_at_checked(digits)
        .filter(|(start, _)| start.iter().all(|byte| HEX_DIGITS.contains(byte)))
}

#[cfg(test)]
mod tests {
    use super::Worker;

    #[test]
    fn only_the_owner_of_a_librarys_attempt_names_a_worker() {
        for (owner, expected) in [
            ("idemd1:TOKEN@web-3:4711", Some("web-3 (pid 4711)")),
            (
                "idemd1:enc-87d0629b-http-gateway-repeatable-TOKEN@a.b:9999999999",
                Some("a.b (pid 9999999999)"),
            ),
            ("idemd1:TOKEN@web-3:4711-forgotten", None),
            ("idemd1:TOKEN@idemctl:0", None),
            ("idemd1:TOKEN@web-3:+1", None),
            ("idemd1:TOKEN@\x1b[2J:1", None),
            ("idemd2:TOKEN@web-3:4711", None),
            ("TOKEN@web-3:4711", None),
        ] {
            let owner = owner.replace("TOKEN", "9f86d081884c7d659a2feaa0c55ad015");
            let worker = Worker::of(owner.as_bytes()).map(|worker| worker.to_string());
            assert_eq!(worker.as_deref(), expected, "{owner}");
        }
    }
}
