//! The storage interface of the executor and the HTTP layer.

use std::time::Duration;

use crate::error::{Error, ErrorKind};
use crate::outcome::{Begin, BeginOptions, Inspection};
use crate::scan::{ScanCursor, ScanPage};

/// A store of idempotency records. Clones must be cheap and share their records.
///
/// An implementation sends each command once. It reports a lost reply with [`Error::may_have_run`]. After an error from
/// `begin`, the caller must not run the work. Each command needs a timeout, because only a failed command is repeated.
///
/// The trait is not `dyn`-compatible. Use an enum to choose a store at run time.
pub trait Store: Clone + Send + Sync + 'static {
    /// Whether another node takes over after a failure.
    #[deprecated(note = "`retry_for` has the same default for every store, so nothing calls this method")]
    fn is_cluster(&self) -> bool {
        false
    }

    /// `IDEM key BEGIN fingerprint owner ttl` with its `options`. Fingerprint and owner have 1 to 128 bytes.
    /// `ttl` is 1 ms to the server's `idem-max-ttl-ms` (default: 7 days). The key of a new record has at most 4096 bytes.
    fn begin(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        ttl: Duration,
        options: BeginOptions,
    ) -> impl Future<Output = Result<Begin, Error>> + Send;

    /// `IDEM key COMPLETE fingerprint owner result`. Returns false if the record is missing, belongs to another
    /// attempt, or holds a different result.
    fn complete(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        result: &[u8],
    ) -> impl Future<Output = Result<bool, Error>> + Send;

    /// `IDEM key EXTEND fingerprint owner HOLD hold`. `hold` has the range of `ttl`. Returns false if this owner has no
    /// pending record, its hold has ended, or the new hold would outlast the record.
    fn extend(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        hold: Duration,
    ) -> impl Future<Output = Result<bool, Error>> + Send;

    /// `IDEM key ABORT fingerprint owner`. Returns true if it removed this owner's pending record.
    fn abort(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
    ) -> impl Future<Output = Result<bool, Error>> + Send;

    /// `IDEM key INSPECT`. Describes the key's live record, if any.
    fn inspect(&self, key: &[u8]) -> impl Future<Output = Result<Option<Inspection>, Error>> + Send;

    /// One step of `IDEMSCAN`: the abandoned records whose key begins with `key_prefix`, and whose name equals `name`.
    ///
    /// Only a [sweep](crate::IdempotentExecutor::sweep) needs this method, and it repeats a failed step with the same cursor.
    /// By default, the method fails with [`ErrorKind::Unsupported`].
    fn scan_abandoned(
        &self,
        key_prefix: &[u8],
        name: &[u8],
        cursor: ScanCursor,
    ) -> impl Future<Output = Result<ScanPage, Error>> + Send {
        let _ = (key_prefix, name, cursor);
        let message = "this store cannot be swept; implement Store::scan_abandoned";
        std::future::ready(Err(Error::new(ErrorKind::Unsupported, message, false)))
    }
}
