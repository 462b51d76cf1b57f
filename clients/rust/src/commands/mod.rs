//! Typed methods for the commands of idemd, on the async connections of the `redis` crate.

pub(crate) mod reply;
pub(crate) mod request;

use std::time::Duration;

use redis::{Cmd, Value};

use crate::error::Error;
use crate::limit::{Limit, LimitMode};
use crate::outcome::{Begin, BeginOptions, Inspection};

/// The commands of idemd, on a [`RedisStore`](crate::RedisStore) and on any async connection of the `redis` crate.
///
/// Each method sends one command and never retries it. Dropping the future does not cancel a command that was
/// sent. Timeouts and reconnects are those of the connection.
///
/// **Build cluster connections with `retries(0)`.** Otherwise they resend commands after a lost connection. A BEGIN
/// without RETRYABLE then finds its own record, ONCE rejects its first caller, LIMIT counts twice, and [`Error::may_have_run`] can
/// be wrong.
///
/// Only `RedisStore` checks the deployment, so call [`Identity::check`](crate::Identity::check) on each connection of your own.
/// A reply waits for the disk, so raise the response timeout above 500 ms. On Linux, set `TCP_USER_TIMEOUT` to that timeout, or
/// the kernel can retransmit a BEGIN after its ABORT.
///
/// # Errors
/// An argument is invalid (nothing is sent), the server replies with an error, or the connection fails.
///
/// ```no_run
/// use std::time::Duration;
/// use idem_client::{AsyncIdempotencyCommands, Begin, OwnerToken};
///
/// # async fn f() -> Result<(), Box<dyn std::error::Error>> {
/// let client = redis::Client::open("redis://127.0.0.1:6379")?;
/// let mut connection = client.get_multiplexed_async_connection().await?;
/// let (key, fingerprint, owner) = ("order:17", "sha256:9f86d081", OwnerToken::random()?);
/// let (ttl, hold) = (Duration::from_secs(86_400), Some(Duration::from_secs(60)));
/// match connection.idempotency_begin(key, fingerprint, &owner, ttl, hold).await? {
///     Begin::Acquired { .. } => {
///         let stored = connection.idempotency_complete(key, fingerprint, &owner, "receipt 42").await?;
///         assert!(stored, "the record expired before the work finished");
///     }
///     Begin::Completed(receipt) => println!("already done: {}", String::from_utf8_lossy(&receipt)),
///     Begin::Conflict => println!("the key was used for a different order"),
///     _ => println!("another attempt is running or has failed"),
/// }
/// # Ok(()) }
/// ```
pub trait AsyncIdempotencyCommands: Send {
    /// Sends any command. An error reply can arrive as `Value::ServerError`.
    fn send_command(&mut self, command: &Cmd) -> impl Future<Output = Result<Value, Error>> + Send;

    /// `IDEM key BEGIN fingerprint owner ttl [options]`: tries to acquire an operation.
    ///
    /// The key of a new record has at most 4096 bytes.
    /// `fingerprint` and `owner` have 1 to 128 bytes. `ttl` is 1 ms to 90 days in whole milliseconds.
    /// The server rejects a `ttl` above its `idem-max-ttl-ms` (default: 7 days).
    /// `options` are [`BeginOptions`], or only the optional hold.
    ///
    /// With a hold, the reply is [`Begin::Abandoned`] for a pending record whose own hold has ended. COMPLETE or ABORT
    /// with that record's owner resolves it. ABORT does not stop the old worker; see
    /// [`Resolution::RunAgain`](crate::Resolution::RunAgain).
    fn idempotency_begin(
        &mut self,
        key: impl AsRef<[u8]>,
        fingerprint: impl AsRef<[u8]>,
        owner: impl AsRef<[u8]>,
        ttl: Duration,
        options: impl Into<BeginOptions>,
    ) -> impl Future<Output = Result<Begin, Error>> + Send {
        let options = options.into();
        let command = request::begin(key.as_ref(), fingerprint.as_ref(), owner.as_ref(), ttl, options);
        async move { reply::parse_begin(self.send_command(&command?).await?, options.fence) }
    }

    /// `IDEM key COMPLETE fingerprint owner result`: stores a result of at most 4 MiB.
    ///
    /// The reply is false if the record is missing, belongs to another attempt, or holds a different result.
    fn idempotency_complete(
        &mut self,
        key: impl AsRef<[u8]>,
        fingerprint: impl AsRef<[u8]>,
        owner: impl AsRef<[u8]>,
        result: impl AsRef<[u8]>,
    ) -> impl Future<Output = Result<bool, Error>> + Send {
        let command = request::complete(
            key.as_ref(),
            fingerprint.as_ref(),
            owner.as_ref(),
            result.as_ref(),
        );
        async move { reply::parse_flag(self.send_command(&command?).await?) }
    }

    /// `IDEM key ABORT fingerprint owner`: the reply is true if the server removed this owner's pending record.
    ///
    /// Abort only work that certainly had no effect. Never abort after the reply to COMPLETE was lost.
    fn idempotency_abort(
        &mut self,
        key: impl AsRef<[u8]>,
        fingerprint: impl AsRef<[u8]>,
        owner: impl AsRef<[u8]>,
    ) -> impl Future<Output = Result<bool, Error>> + Send {
        let command = request::abort(key.as_ref(), fingerprint.as_ref(), owner.as_ref());
        async move { reply::parse_flag(self.send_command(&command?).await?) }
    }

    /// `IDEM key EXTEND fingerprint owner HOLD hold`: renews a hold, so that it lasts at least `hold` from now.
    ///
    /// `hold` has the range of BEGIN's `ttl`. The reply is false if this owner has no pending record, its hold has ended,
    /// or the new hold would outlast the record. A repeat is safe.
    fn idempotency_extend_hold(
        &mut self,
        key: impl AsRef<[u8]>,
        fingerprint: impl AsRef<[u8]>,
        owner: impl AsRef<[u8]>,
        hold: Duration,
    ) -> impl Future<Output = Result<bool, Error>> + Send {
        let command = request::extend_hold(key.as_ref(), fingerprint.as_ref(), owner.as_ref(), hold);
        async move { reply::parse_flag(self.send_command(&command?).await?) }
    }

    /// `IDEM key EXTEND fingerprint owner TTL ttl`: keeps a pending record for at least `ttl` from now. Its hold stays.
    ///
    /// A record that was begun with KEEP does not change. `ttl` has the range of BEGIN's `ttl`. The reply is false if this owner has no pending record. A repeat is safe.
    fn idempotency_extend_ttl(
        &mut self,
        key: impl AsRef<[u8]>,
        fingerprint: impl AsRef<[u8]>,
        owner: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> impl Future<Output = Result<bool, Error>> + Send {
        let command = request::extend_ttl(key.as_ref(), fingerprint.as_ref(), owner.as_ref(), ttl);
        async move { reply::parse_flag(self.send_command(&command?).await?) }
    }

    /// `IDEM key INSPECT`: describes the key's live record, if any, without its result.
    fn idempotency_inspect(
        &mut self,
        key: impl AsRef<[u8]>,
    ) -> impl Future<Output = Result<Option<Inspection>, Error>> + Send {
        let command = request::inspect(key.as_ref());
        async move { reply::parse(self.send_command(&command?).await?) }
    }

    /// `ONCE key ttl`: the reply is true for the first call, and then false for `ttl` (1 ms to 7 days).
    fn once(
        &mut self,
        key: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> impl Future<Output = Result<bool, Error>> + Send {
        let command = request::once(key.as_ref(), ttl);
        async move { reply::parse_flag(self.send_command(&command?).await?) }
    }

    /// `LIMIT key max window …`: counts a call if it is within the rate limit.
    ///
    /// `max` is 1 to 2147483647, or 1 to 1000000 for a token bucket. `window` is 1 to 4294967295 whole milliseconds.
    fn limit(
        &mut self,
        key: impl AsRef<[u8]>,
        max: u32,
        window: Duration,
        mode: LimitMode,
    ) -> impl Future<Output = Result<Limit, Error>> + Send {
        let command = request::limit(key.as_ref(), max, window, mode);
        async move { reply::parse(self.send_command(&command?).await?) }
    }
}

impl<C: redis::aio::ConnectionLike + Send + ?Sized> AsyncIdempotencyCommands for C {
    async fn send_command(&mut self, command: &Cmd) -> Result<Value, Error> {
        self.req_packed_command(command)
            .await
            .map_err(Error::from_command)
    }
}
