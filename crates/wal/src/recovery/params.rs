//! The parameters of verifying and opening a log.

use idem_protocol::UnixMs;

/// Options of [`verify_log`](super::verify_log).
#[derive(Clone, Copy, Debug, Default)]
pub struct VerifyOptions {
    /// Keep the end of the log that is not known to be durable in memory. [`open`](super::open()) needs it.
    pub retain_tail: bool,
    /// Read every snapshot completely, even if recovery does not need it.
    pub all_snapshots: bool,
    /// A server is writing the log. Bytes beyond the newest synced mark produce no findings.
    pub live: bool,
}

/// Parameters of [`open`](super::open()).
pub struct OpenParams {
    /// The wall clock. EpochStart carries this time or the log's time, whichever is later.
    pub now: UnixMs,
    /// File length of new segments, header included.
    pub segment_bytes: u64,
    /// Returns fresh random bytes for ids, nonces and salts.
    pub entropy: Box<dyn FnMut() -> [u8; 16] + Send>,
}
