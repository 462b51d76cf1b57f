//! Typed methods for the commands of idemd, on the connections and pipelines of the `redis` crate.
//!
//! The list at the end of this file declares each command once. A macro adds it to all three traits.
//!
//! Pipelines of blocking cluster connections are not supported. After a failure they leave replies unread, and the next
//! command receives one of those replies.

mod reply;
mod request;

use std::time::Duration;

use crate::error::Error;
use crate::limit::{Limit, LimitMode};
use crate::outcome::{Begin, BeginOptions, Inspection};

macro_rules! commands {
    ($(
        $(#[$doc:meta])*
        fn $name:ident($($arg:ident: $type:ty),* $(,)?) -> $reply:ty {
            $request:expr => $parse:path
        }
    )*) => {
        /// The commands of idemd, on any async connection of the `redis` crate.
        ///
        /// Each method sends one command and never retries it. Dropping the future does not cancel a command that was
        /// sent. Timeouts and reconnects are those of the connection.
        ///
        /// **Build cluster connections with `retries(0)`.** Otherwise they resend commands after a lost connection. A BEGIN
        /// without RETRYABLE then finds its own record, ONCE rejects its first caller, LIMIT counts twice, and [`Error::may_have_run`] can
        /// be wrong.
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
        ///     Begin::Acquired => {
        ///         let stored = connection.idempotency_complete(key, fingerprint, &owner, "receipt 42").await?;
        ///         assert!(stored, "the record expired before the work finished");
        ///     }
        ///     Begin::Completed(receipt) => println!("already done: {}", String::from_utf8_lossy(&receipt)),
        ///     Begin::Pending | Begin::Abandoned(_) => println!("another attempt is running or has failed"),
        ///     Begin::Conflict => println!("the key was used for a different order"),
        /// }
        /// # Ok(()) }
        /// ```
        pub trait AsyncIdempotencyCommands: redis::aio::ConnectionLike + Send {$(
            $(#[$doc])*
            fn $name(&mut self, $($arg: $type),*) -> impl Future<Output = Result<$reply, Error>> + Send {
                let command = $request;
                async move { $parse(self.req_packed_command(&command?).await) }
            }
        )*}

        /// The blocking version of [`AsyncIdempotencyCommands`], with the same rules and errors.
        ///
        /// **Drop the connection after a `Connection`, `Timeout` or `Protocol` error.** A failed write may have sent half
        /// a command. The server would read the next command as the other half, and could store a corrupt result.
        ///
        /// ```no_run
        /// use std::time::Duration;
        /// use idem_client::IdempotencyCommands;
        ///
        /// # fn f() -> Result<(), Box<dyn std::error::Error>> {
        /// let mut connection = redis::Client::open("redis://127.0.0.1:6379")?.get_connection()?;
        /// if connection.once("welcome:ada", Duration::from_secs(3600))? {
        ///     println!("first call within the hour");
        /// }
        /// # Ok(()) }
        /// ```
        pub trait IdempotencyCommands: redis::ConnectionLike {$(
            $(#[$doc])*
            fn $name(&mut self, $($arg: $type),*) -> Result<$reply, Error> {
                $parse(self.req_command(&$request?))
            }
        )*}

        /// Adds the commands of idemd to a `redis::Pipeline` or a transaction.
        ///
        /// The replies have the same types as in [`IdempotencyCommands`]. On an invalid argument, a method returns an
        /// error and leaves the pipeline unchanged.
        ///
        /// `Error::from` converts the error of a whole pipeline. Some or all of its commands may have run. This also
        /// applies to a transaction, because the error omits the reply to `EXEC`.
        ///
        /// ```no_run
        /// use idem_client::IdempotencyPipeline;
        ///
        /// # fn f(owner: &str) -> Result<(), Box<dyn std::error::Error>> {
        /// let mut connection = redis::Client::open("redis://127.0.0.1:6379")?.get_connection()?;
        /// // A crash keeps both writes or neither. SET also runs when COMPLETE replies 0.
        /// let mut pipeline = redis::pipe();
        /// pipeline.atomic().cmd("SET").arg("order:17").arg("paid").ignore();
        /// pipeline.idempotency_complete("pay:17", "fp", owner, "ok")?;
        /// let (stored,): (bool,) = pipeline.query(&mut connection)?;
        /// # assert!(stored); Ok(()) }
        /// ```
        pub trait IdempotencyPipeline {$(
            $(#[$doc])*
            fn $name(&mut self, $($arg: $type),*) -> Result<&mut Self, Error>;
        )*}

        impl IdempotencyPipeline for redis::Pipeline {$(
            fn $name(&mut self, $($arg: $type),*) -> Result<&mut Self, Error> {
                Ok(self.add_command($request?))
            }
        )*}
    };
}

impl<C: redis::aio::ConnectionLike + Send + ?Sized> AsyncIdempotencyCommands for C {}

impl<C: redis::ConnectionLike + ?Sized> IdempotencyCommands for C {}

commands! {
    /// `IDEM key BEGIN fingerprint owner ttl [HOLD hold] [RETRYABLE]`: tries to acquire an operation.
    ///
    /// `fingerprint` and `owner` have 1 to 128 bytes. `ttl` is 1 ms to 90 days in whole milliseconds.
    /// The server rejects a `ttl` above its `idem-max-ttl-ms` (default: 7 days).
    /// `options` are [`BeginOptions`], or only the optional hold.
    ///
    /// With a hold, the reply is [`Begin::Abandoned`] for a pending record whose own hold has ended. COMPLETE or ABORT
    /// with that record's owner resolves it. ABORT does not stop the old worker; see
    /// [`Resolution::RunAgain`](crate::Resolution::RunAgain).
    fn idempotency_begin(
        key: impl AsRef<[u8]>,
        fingerprint: impl AsRef<[u8]>,
        owner: impl AsRef<[u8]>,
        ttl: Duration,
        options: impl Into<BeginOptions>,
    ) -> Begin {
        request::begin(key.as_ref(), fingerprint.as_ref(), owner.as_ref(), ttl, options.into()) => reply::parse
    }

    /// `IDEM key COMPLETE fingerprint owner result`: stores a result of at most 4 MiB.
    ///
    /// The reply is false if the record is missing, belongs to another attempt, or holds a different result.
    fn idempotency_complete(
        key: impl AsRef<[u8]>,
        fingerprint: impl AsRef<[u8]>,
        owner: impl AsRef<[u8]>,
        result: impl AsRef<[u8]>,
    ) -> bool {
        request::complete(key.as_ref(), fingerprint.as_ref(), owner.as_ref(), result.as_ref()) => reply::parse_flag
    }

    /// `IDEM key ABORT fingerprint owner`: the reply is true if the server removed this owner's pending record.
    ///
    /// Abort only work that certainly had no effect. Never abort after the reply to COMPLETE was lost.
    fn idempotency_abort(key: impl AsRef<[u8]>, fingerprint: impl AsRef<[u8]>, owner: impl AsRef<[u8]>) -> bool {
        request::abort(key.as_ref(), fingerprint.as_ref(), owner.as_ref()) => reply::parse_flag
    }

    /// `IDEM key INSPECT`: describes the key's live record, if any, without its result.
    fn idempotency_inspect(key: impl AsRef<[u8]>) -> Option<Inspection> {
        request::inspect(key.as_ref()) => reply::parse
    }

    /// `ONCE key ttl`: the reply is true for the first call, and then false for `ttl` (1 ms to 7 days).
    fn once(key: impl AsRef<[u8]>, ttl: Duration) -> bool {
        request::once(key.as_ref(), ttl) => reply::parse_flag
    }

    /// `LIMIT key max window …`: counts a call if it is within the rate limit.
    ///
    /// `max` is 1 to 2147483647, or 1 to 1000000 for a token bucket. `window` is 1 to 4294967295 whole milliseconds.
    fn limit(key: impl AsRef<[u8]>, max: u32, window: Duration, mode: LimitMode) -> Limit {
        request::limit(key.as_ref(), max, window, mode) => reply::parse
    }
}
