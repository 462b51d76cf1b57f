//! The builder of the executor.

use std::sync::Arc;
use std::time::Duration;

use super::IdempotentExecutor;
use super::options::Options;
use crate::codec::{Codec, Json};
use crate::confirmer::{Confirmer, ConfirmerOptions};
use crate::encryption::Encryption;
use crate::error::Error;
use crate::repeatable::Repeatable;
use crate::store::Store;
use crate::validate;

const DEFAULT_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);
const DEFAULT_HOLD: Duration = Duration::from_secs(60);
const DEFAULT_CONFIRM_FOR: Duration = Duration::from_secs(30);

/// Configures an [`IdempotentExecutor`].
#[derive(Clone, Debug)]
#[must_use = "call `build` to create the executor"]
pub struct ExecutorBuilder<S, C = Json> {
    store: S,
    codec: C,
    options: Options,
}

impl<S: Store> IdempotentExecutor<S> {
    /// Starts configuring an executor that prepends the non-empty `key_prefix` to every key.
    ///
    /// No executor's prefix may start with another's: `order:` + `line:5` and `order:line:` + `5` are the same key.
    pub fn builder(store: S, key_prefix: impl Into<Vec<u8>>) -> ExecutorBuilder<S> {
        ExecutorBuilder {
            store,
            codec: Json,
            options: Options {
                key_prefix: key_prefix.into(),
                retention: DEFAULT_RETENTION,
                max_retention: validate::RETENTION_MAX,
                hold: DEFAULT_HOLD,
                keep_unresolved: true,
                renew_for: None,
                abort_on_error: false,
                repeatable: Repeatable::default(),
                is_hold_default: true,
                confirmer: ConfirmerOptions {
                    confirm_for: DEFAULT_CONFIRM_FOR,
                    retry_for: None,
                    wait: Duration::ZERO,
                    instrumented: true,
                    encryption: None,
                },
            },
        }
    }
}

impl<S: Store, C: Codec> ExecutorBuilder<S, C> {
    /// Sets how long results are stored, unless a call overrides it: 1 ms to `max_retention` in whole milliseconds.
    /// Default: one day.
    ///
    /// With [`created_at`](crate::Call::created_at), a call that is older than nine tenths of the retention needs a resolver,
    /// so the retention should cover the longest backlog.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.options.retention = retention;
        self
    }

    /// Sets the upper bound of every retention: at most 90 days in whole milliseconds. Default: 7 days. The server's
    /// `idem-max-ttl-ms` must allow it too.
    pub fn max_retention(mut self, max_retention: Duration) -> Self {
        self.options.max_retention = max_retention;
        self
    }

    /// Sets how long the server turns duplicates away after the last sign of a worker: 1 ms to the retention in whole milliseconds. Default: 60 s. A call with a
    /// shorter retention uses that retention as its hold.
    ///
    /// It must be at least twice the time for which the provider can still act on a request, also after a timeout or a crash. The
    /// executor [renews](Self::renew_for) the hold, and drops the work if the hold ends anyway. Later calls then find the operation
    /// abandoned.
    pub fn hold(mut self, hold: Duration) -> Self {
        self.options.hold = hold;
        self.options.is_hold_default = false;
        self
    }

    /// Keeps a pending or abandoned operation until it is resolved, and counts the retention from COMPLETE. Default: on.
    ///
    /// If it is off, an abandoned operation expires one retention after its BEGIN, and **a retry then runs it again.** The executor
    /// then refuses [`created_at`](crate::Call::created_at).
    pub fn keep_unresolved(mut self, keep_unresolved: bool) -> Self {
        self.options.keep_unresolved = keep_unresolved;
        self
    }

    /// Renews the hold three times per hold, until the work ends or has run this long. Zero gives a fixed hold. Default: 15 minutes,
    /// or the call's retention minus the hold if that is less.
    ///
    /// A hung worker loses its key after `renew_for` and one
    /// hold. Both together must not exceed the retention. Work that blocks its task also blocks its renewal.
    pub fn renew_for(mut self, renew_for: Duration) -> Self {
        self.options.renew_for = Some(renew_for);
        self
    }

    /// Promises that the whole work is safe to run again: it gives the provider an idempotency key, and writes its row only once.
    /// After a failure or a crash, a call then takes the operation over when its hold has ended. Default: off.
    ///
    /// An attempt from before this option is not taken over. It excludes `abort_on_error`.
    pub fn repeatable(mut self, repeatable: bool) -> Self {
        self.options.repeatable.is_on = repeatable;
        self
    }

    /// Sets the age from which a [`repeatable`](Self::repeatable) operation needs a resolver like any other. Default: 23 hours.
    ///
    /// Providers forget their idempotency keys too, so keep it `renew_for` plus two holds below their retention.
    /// Pass `Duration::MAX` for a harmless effect.
    pub fn repeat_for(mut self, repeat_for: Duration) -> Self {
        self.options.repeatable.repeat_for = Some(repeat_for);
        self
    }

    /// Encrypts results and fingerprints. Default: off.
    pub fn encryption(mut self, encryption: Encryption) -> Self {
        self.options.confirmer.encryption = Some(encryption);
        self
    }

    /// Sets how long a call waits for the server to accept COMPLETE: more than zero. Default: 30 s. The executor keeps
    /// repeating COMPLETE in the background after that time.
    pub fn confirm_for(mut self, confirm_for: Duration) -> Self {
        self.options.confirmer.confirm_for = confirm_for;
        self
    }

    /// Sets how long a call repeats a BEGIN that gets no reply, `READONLY`, `NOREPLICAS`, `MISCONF`, `LOADING` or
    /// `CLUSTERDOWN`. A restart or a failover then delays the call instead of failing it. Default: 15 s. The first failed attempt
    /// of an outage logs a warning. A sweep repeats its reads in the same way, and so does a call before it asks its resolver.
    ///
    /// A call fails at once if every address leads to another deployment, or fails TLS or the login.
    ///
    /// Unless this is zero, every BEGIN has RETRYABLE. The hold counts from the first BEGIN whose reply was lost.
    pub fn retry_for(mut self, retry_for: Duration) -> Self {
        self.options.confirmer.retry_for = Some(retry_for);
        self
    }

    /// Sets how long a call waits for a pending operation, so that a duplicate gets the first call's value. The call
    /// asks again after pauses of 10 to 250 ms. It runs the work itself if the first call aborts. Default: zero.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.options.confirmer.wait = wait;
        self
    }

    /// Releases the key when the work fails, panics or is dropped within its hold, so that a retry can run
    /// immediately. Default: off.
    ///
    /// Enable this only if failed work has no effect. An error can occur after the card was charged.
    pub fn abort_on_error(mut self, abort_on_error: bool) -> Self {
        self.options.abort_on_error = abort_on_error;
        self
    }

    /// Sets the format of stored values. Default: [`Json`].
    pub fn codec<D: Codec>(self, codec: D) -> ExecutorBuilder<S, D> {
        ExecutorBuilder {
            store: self.store,
            codec,
            options: self.options,
        }
    }

    /// Validates the settings and creates the executor. Opens no connection.
    ///
    /// # Errors
    /// The key prefix is empty, a duration is out of range, or two options contradict each other.
    pub fn build(self) -> Result<IdempotentExecutor<S, C>, Error> {
        let options = self.options;
        if options.key_prefix.is_empty() {
            return Err(Error::invalid(
                "the key prefix is empty; pass a prefix that only this executor uses",
            ));
        }
        validate::max_retention(options.max_retention)?;
        validate::retention_ms(options.retention, options.max_retention)?;
        if !options.is_hold_default {
            validate::hold_ms(options.hold, options.retention)?;
        }
        if options.confirmer.confirm_for.is_zero() {
            return Err(Error::invalid("confirm_for must be greater than zero"));
        }
        options.check_renewal(options.retention)?;
        options.check_repeatable()?;
        Ok(IdempotentExecutor {
            confirmer: Confirmer::new(self.store, options.confirmer.clone()),
            codec: self.codec,
            options: Arc::new(options),
        })
    }
}
