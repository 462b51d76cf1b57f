//! Random bytes for ids, nonces, salts and hash seeds.

use idem_protocol::UnixMs;
use idem_wal::recovery::OpenParams;

use crate::os::exit::end_at_once;

/// Exits if the operating system has no random bytes. With a repeated id or salt, recovery could accept a stale file.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    if let Err(error) = getrandom::fill(&mut bytes) {
        end_at_once(&format!("cannot get random bytes: {error}"));
    }
    bytes
}

/// The parameters of a log that takes its ids and salts from [`random`].
pub(crate) fn open_params(now: UnixMs, segment_bytes: u64) -> OpenParams {
    OpenParams {
        now,
        segment_bytes,
        entropy: Box::new(random),
    }
}
