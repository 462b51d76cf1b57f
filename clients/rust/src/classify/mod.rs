//! Converts errors of the `redis` crate into [`Error`], and decides whether the command may have run.
//!
//! * An error reply to a single command means that nothing was written, unless its code is unknown. The text never matters.
//! * After a socket error, the command may have run, unless connecting failed ([`Error::while_connecting`]).
//! * After an error in a pipeline or transaction, some commands may have run. Even a queueing error proves nothing: the
//!   server may have rejected `MULTI`, and some errors do not abort `EXEC`.

use std::fmt::Display;
use std::io;

use redis::{RedisError, ServerError};

use crate::diagnosis::{is_at_maxclients, tls_problem};
use crate::error::{Error, ErrorKind};

/// Maximum number of bytes that a message quotes from an error reply.
const DETAIL_BYTES: usize = 256;
const USE_TLS: &str = "use rediss://";
/// The first words with which a server refuses an option that it does not know.
const UNKNOWN_OPTION: [&str; 2] = ["syntax error", "wrong number"];
const UNKNOWN_COMMAND: [&str; 2] = ["unknown command", "unknown subcommand"];

/// Adds the server's address to a timeout or a lost connection.
pub(crate) fn with_address(error: RedisError, address: impl Display) -> RedisError {
    let kind = match classify_local(&error) {
        (ErrorKind::Timeout, true) => io::ErrorKind::TimedOut,
        (ErrorKind::Connection, true) if error.code().is_none() => io::ErrorKind::ConnectionAborted,
        _ => return error,
    };
    io::Error::new(kind, format!("{address}: {error}")).into()
}

/// The error kind, and whether the command may have run.
type Classification = (ErrorKind, bool);

impl From<RedisError> for Error {
    /// Classifies the error of any request, including a pipeline or transaction. The first error reply determines the
    /// kind. Commands may have run, unless the error proves that nothing was sent.
    fn from(error: RedisError) -> Error {
        Error::classify(error, false)
    }
}

impl Error {
    /// Classifies the error of a single command.
    pub(crate) fn from_command(error: RedisError) -> Error {
        Error::classify(error, true)
    }

    /// Connecting has failed, so nothing was sent.
    pub(crate) fn not_sent(kind: ErrorKind, message: impl Into<String>) -> Error {
        let mut error = Error::new(kind, message.into(), false);
        error.is_failed_connect = true;
        error
    }

    /// Marks an error that occurred while connecting to `address`.
    pub(crate) fn while_connecting(self, address: impl Display) -> Error {
        let kind = match &self.source {
            Some(source) if tls_problem(source, USE_TLS).is_some() => ErrorKind::Tls,
            _ => self.kind(),
        };
        Error::not_sent(kind, format!("cannot connect to {address}: {self}"))
    }

    /// Turns the refusal of one node into a failed connection, because another node may take over. Keeps other errors.
    pub(crate) fn at_one_node(self) -> Error {
        if self.is_refusal() {
            return Error::not_sent(ErrorKind::Connection, self.to_string());
        }
        self
    }

    /// Reports an invalid address without quoting it, because it may contain a password.
    pub(crate) fn from_address(error: RedisError) -> Error {
        let hint = if mentions(&error, "TLS") {
            " (TLS needs the `tls` feature)"
        } else {
            " (expected redis://host:port/database)"
        };
        // The detail quotes a part of the URL.
        let (text, detail) = (error.to_string(), error.detail().unwrap_or_default());
        let reason = text.strip_suffix(&format!(": {detail}")).unwrap_or(&text);
        let message = format!("invalid server address{hint}: {reason}");
        Error::new(ErrorKind::InvalidArgument, message, false)
    }

    /// The reply has the wrong shape for the command.
    pub(crate) fn unexpected_reply() -> Error {
        Error::new(ErrorKind::Protocol, "unexpected reply from the server", true)
    }

    fn classify(error: RedisError, is_one_command: bool) -> Error {
        let replies = error.clone().into_server_errors();
        let reply = replies.as_ref().and_then(|replies| replies.first());
        let (kind, may_have_run) = match reply {
            Some((_, reply)) => match classify_reply(reply) {
                Some(kind) => (kind, !is_one_command),
                None => (ErrorKind::Server, true),
            },
            None => classify_local(&error),
        };
        let mut classified = Error::new(
            kind,
            message(kind, &error, reply.map(|(_, reply)| reply)),
            may_have_run,
        );
        classified.is_failed_connect = error.kind() == redis::ErrorKind::AuthenticationFailed
            || reply.is_some_and(|(_, reply)| matches!(reply.code(), "NOAUTH" | "WRONGPASS"));
        // Error replies can quote arguments, and unexpected replies can contain user data. Keep both out of logs.
        classified.source = (replies.is_none() && kind != ErrorKind::Protocol).then_some(error);
        classified
    }
}

/// Classifies an error that is not a reply from the server.
fn classify_local(error: &RedisError) -> Classification {
    match error.kind() {
        // This includes a refused connection: a cluster connection retries, and reports only its last attempt.
        redis::ErrorKind::Io if error.is_timeout() => (ErrorKind::Timeout, true),
        redis::ErrorKind::Io => (ErrorKind::Connection, true),
        redis::ErrorKind::AuthenticationFailed => (ErrorKind::Denied, false),
        redis::ErrorKind::InvalidClientConfig | redis::ErrorKind::EmptySentinelList => {
            (ErrorKind::InvalidArgument, false)
        }
        redis::ErrorKind::RESP3NotSupported => (ErrorKind::Unsupported, false),
        redis::ErrorKind::MasterNameNotFoundBySentinel | redis::ErrorKind::NoValidReplicasFoundBySentinel => {
            (ErrorKind::Connection, false)
        }
        // A cluster connection may have sent the command in an earlier attempt.
        redis::ErrorKind::ClusterConnectionNotFound | redis::ErrorKind::Client => {
            (ErrorKind::Connection, true)
        }
        // The connection closed in the middle of a reply. The `redis` crate has no kind for that.
        redis::ErrorKind::Parse if mentions(error, "end of input") => (ErrorKind::Connection, true),
        redis::ErrorKind::Parse | redis::ErrorKind::UnexpectedReturnType => (ErrorKind::Protocol, true),
        // SELECT failed in a handshake of the `redis` crate, which replaces the server's error code with its own.
        redis::ErrorKind::Server(_) => (ErrorKind::Connection, true),
        _ => (ErrorKind::Server, true),
    }
}

fn mentions(error: &RedisError, words: &str) -> bool {
    error.to_string().contains(words)
}

/// The kind of an error reply that proves that the command did not run. `None` for an unknown code.
fn classify_reply(reply: &ServerError) -> Option<ErrorKind> {
    Some(match reply.code() {
        "READONLY" | "MASTERDOWN" | "LOADING" | "BUSY" | "MOVED" | "ASK" | "TRYAGAIN" | "CLUSTERDOWN" => {
            ErrorKind::NotWritable
        }
        "OOM" => ErrorKind::NoMemory,
        "MISCONF" => ErrorKind::NoSpace,
        "IOERR" => ErrorKind::Unreadable,
        "NOREPLICAS" => ErrorKind::NoReplicas,
        "WRONGTYPE" => ErrorKind::WrongType,
        "NOAUTH" | "WRONGPASS" | "NOPERM" | "DENIED" => ErrorKind::Denied,
        "NOTLS" => ErrorKind::Tls,
        "NOPROTO" => ErrorKind::Unsupported,
        "CROSSSLOT" => ErrorKind::InvalidArgument,
        "EXECABORT" => ErrorKind::Server,
        "ERR" if is_at_maxclients(&reply.clone().into()) => ErrorKind::Connection,
        "ERR" => classify_redis_text(reply.details().unwrap_or_default()),
        _ => return None,
    })
}

/// Redis gives these errors no code. Their first words are a fixed part of its protocol, which idemd keeps.
fn classify_redis_text(text: &str) -> ErrorKind {
    // This crate sends only well-formed commands, so a syntax error means that the server lacks the feature.
    if starts_with_any(text, &UNKNOWN_COMMAND) || starts_with_any(text, &UNKNOWN_OPTION) {
        ErrorKind::Unsupported
    } else if text.starts_with("value is not an integer") {
        ErrorKind::InvalidArgument
    } else {
        ErrorKind::Server
    }
}

fn starts_with_any(text: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| text.starts_with(start))
}

fn message(kind: ErrorKind, error: &RedisError, reply: Option<&ServerError>) -> String {
    if let Some(problem) = tls_problem(error, USE_TLS) {
        return problem;
    }
    match (kind, reply) {
        (ErrorKind::Unsupported, Some(reply))
            if starts_with_any(reply.details().unwrap_or_default(), &UNKNOWN_OPTION) =>
        {
            "the server is older than this library; upgrade the idemd servers first".to_owned()
        }
        (ErrorKind::Unsupported, _) => {
            "the server does not support the command; check that it is idemd".to_owned()
        }
        (ErrorKind::Protocol, _) => "unexpected reply from the server".to_owned(),
        (_, Some(reply)) => {
            let detail = reply.details().unwrap_or_default();
            // This reply quotes only the command that the user's rules must allow.
            let names_command =
                reply.code() == "NOPERM" && detail.ends_with("' command") && detail.len() <= DETAIL_BYTES;
            let detail = if names_command { detail } else { redact(detail) };
            format!("the server replied {} {detail}", redact(reply.code()))
        }
        (ErrorKind::Timeout, None) => format!("the server did not reply in time: {error}"),
        (ErrorKind::Connection, None) if error.is_io_error() => format!("the connection failed: {error}"),
        (_, None) => redact(&error.to_string()).to_owned(),
    }
}

/// Truncates `text` at the first quotation mark. Servers quote arguments, which may be keys, values or passwords.
fn redact(text: &str) -> &str {
    let is_contraction = |at: usize| text[..at].ends_with('n') && text[at..].starts_with("'t ");
    let mut marks = text.match_indices(['\'', '"', '`']).map(|(at, _)| at);
    let end = marks.find(|at| !is_contraction(*at)).unwrap_or(text.len());
    let end = text.floor_char_boundary(end.min(DETAIL_BYTES));
    text[..end].trim_end_matches([' ', ','])
}

#[cfg(test)]
mod tests;
