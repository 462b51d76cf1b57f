//! The error type of commands and stores. [`classify`](crate::classify) builds it from errors of the `redis` crate.
//!
//! Invariants
//! * `may_have_run` is false only if the command certainly did not run.
//! * Messages contain no keys or values.

use std::borrow::Cow;

/// A failed call to the store.
///
/// Check [`may_have_run`](Error::may_have_run): a failed BEGIN may still have acquired the record, and a failed
/// COMPLETE may still have stored the result. The executor and the HTTP layer handle both cases.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: Cow<'static, str>,
    may_have_run: bool,
    /// The connection or its login failed, so no server has judged the command.
    pub(crate) is_failed_connect: bool,
    #[source]
    pub(crate) source: Option<redis::RedisError>,
}

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Connecting failed, or the connection was lost. Transient.
    Connection,
    /// The server did not reply in time. Transient.
    Timeout,
    /// The node does not accept writes (`READONLY`, `MASTERDOWN`, `LOADING`, `BUSY`, redirections). Transient.
    NotWritable,
    /// The node has reached its memory limit, or the key's prefix its limit on pending operations (`OOM`). Transient.
    NoMemory,
    /// The node's disk is full (`MISCONF`). Transient.
    NoSpace,
    /// Too few replicas (`NOREPLICAS`). Transient.
    NoReplicas,
    /// The key holds another type (`WRONGTYPE`).
    WrongType,
    /// Wrong or missing credentials (`NOAUTH`, `WRONGPASS`, `NOPERM`).
    Denied,
    /// An argument is out of range, or the connection settings are invalid.
    InvalidArgument,
    /// The server does not support the command. It is not idemd, or it is older than this crate.
    Unsupported,
    /// The reply is malformed or has the wrong shape for the command.
    Protocol,
    /// Any other error reply.
    Server,
    /// The operating system could not supply random bytes for an owner token or a salt. Nothing was sent.
    Randomness,
    /// Too many operations with lost replies wait for the store. Nothing was sent. Transient.
    Overloaded,
    /// The server cannot read the stored result (`IOERR`). The key stays, so the work does not run again. Transient.
    Unreadable,
    /// The store's addresses lead to another deployment than the pinned one. Nothing was sent. Transient, because names move.
    OtherDeployment,
    /// TLS failed at the store's addresses. Nothing was sent. Transient, because certificates are renewed.
    Tls,
    /// The stored result is damaged, or is not encrypted as this client expects. The work does not run again.
    Undecryptable,
    /// The key ring reports that the encryption key no longer exists. The work does not run.
    KeyDestroyed,
    /// The key ring has failed, or does not know the encryption key yet. The work does not run. Transient.
    KeyUnavailable,
}

impl Error {
    /// Creates an error for a custom [`Store`](crate::Store). `message` must not contain keys or values.
    pub fn new(kind: ErrorKind, message: impl Into<Cow<'static, str>>, may_have_run: bool) -> Error {
        Error {
            kind,
            message: message.into(),
            may_have_run,
            is_failed_connect: false,
            source: None,
        }
    }

    /// An invalid argument, detected before sending.
    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Error {
        Error::new(ErrorKind::InvalidArgument, message, false)
    }

    /// Whether a COMPLETE or ABORT with this error must be repeated. The same settings were valid for the BEGIN, so a
    /// failed connect can end: an address leads elsewhere, or a promoted node lacks the user until the operator adds it.
    pub(crate) fn is_unanswered(&self) -> bool {
        self.is_transient() || self.may_have_run || self.is_failed_connect
    }

    /// Whether the server has refused the command for good. An earlier copy of it may still have run.
    pub(crate) fn is_rejection(&self) -> bool {
        !(self.is_transient() || self.is_failed_connect || self.kind == ErrorKind::Protocol)
    }

    /// Whether `retry_for` repeats a BEGIN with this error. Another node would be out of memory too.
    pub(crate) fn may_end_with_failover(&self) -> bool {
        use ErrorKind::{Connection, NoReplicas, NoSpace, NotWritable, Timeout};
        matches!(
            self.kind,
            Connection | Timeout | NotWritable | NoSpace | NoReplicas
        )
    }

    /// Whether a node has refused the connection until an operator acts.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self.kind, ErrorKind::OtherDeployment | ErrorKind::Tls)
    }

    /// Names the server that has sent an error reply.
    pub(crate) fn replied_by(mut self, address: &str) -> Error {
        self.message = format!("{address}: {}", self.message).into();
        self
    }

    /// Another copy of a repeated command may have run, or may still run.
    pub(crate) fn after_repeats(mut self) -> Error {
        self.may_have_run = true;
        self
    }

    /// The category of this error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Whether the same call may succeed later.
    pub fn is_transient(&self) -> bool {
        self.may_end_with_failover()
            || self.is_refusal()
            || matches!(
                self.kind,
                ErrorKind::NoMemory
                    | ErrorKind::Overloaded
                    | ErrorKind::Unreadable
                    | ErrorKind::KeyUnavailable
            )
    }

    /// Whether the server may have executed the command despite the error.
    ///
    /// After BEGIN, the record may be pending. After COMPLETE, the result may be stored; a later
    /// BEGIN shows whether it is.
    pub fn may_have_run(&self) -> bool {
        self.may_have_run
    }
}
