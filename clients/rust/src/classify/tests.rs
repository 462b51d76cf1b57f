//! Classification of error replies and of local errors.

use std::io;

use redis::{RedisError, Value};

use crate::error::{Error, ErrorKind};

fn error_reply(line: &str) -> RedisError {
    let bytes = format!("-{line}\r\n");
    let value: Value = redis::parse_redis_value(bytes.as_bytes()).unwrap();
    value.extract_error().unwrap_err()
}

fn not_sent(error: RedisError) -> Error {
    Error::from(error).while_connecting("server:6379")
}

#[test]
fn error_replies_are_classified() {
    use ErrorKind::*;
    for (line, kind, transient, may_have_run) in [
        (
            "READONLY You can't write against a read only replica.",
            NotWritable,
            true,
            false,
        ),
        ("MASTERDOWN Link with MASTER is down", NotWritable, true, false),
        (
            "LOADING Redis is loading the dataset in memory",
            NotWritable,
            true,
            false,
        ),
        ("BUSY Redis is busy running a script", NotWritable, true, false),
        ("MOVED 3999 127.0.0.1:6381", NotWritable, true, false),
        ("ASK 3999 127.0.0.1:6381", NotWritable, true, false),
        ("TRYAGAIN Multiple keys request", NotWritable, true, false),
        ("CLUSTERDOWN The cluster is down", NotWritable, true, false),
        (
            "OOM command not allowed when used memory > 'maxmemory'.",
            NoMemory,
            true,
            false,
        ),
        ("MISCONF no log space can be reserved", NoSpace, true, false),
        ("IOERR The stored result cannot be read", Unreadable, true, false),
        ("NOREPLICAS Too few members are in reach", NoReplicas, true, false),
        ("NOTLS this port requires TLS", Tls, true, false),
        (
            "WRONGTYPE Operation against a key holding the wrong kind of value",
            WrongType,
            false,
            false,
        ),
        (
            "ERR the record has no deadline: it was removed",
            Server,
            false,
            false,
        ),
        ("NOAUTH Authentication required.", Denied, false, false),
        ("WRONGPASS invalid username-password pair", Denied, false, false),
        (
            "NOPERM this user has no permissions to run the 'idem' command",
            Denied,
            false,
            false,
        ),
        ("DENIED idemd is running in protected mode", Denied, false, false),
        (
            "ERR unknown command 'IDEM', with args beginning with: 'secret' ",
            Unsupported,
            false,
            false,
        ),
        (
            "ERR unknown subcommand 'ABORT'. Try IDEM HELP.",
            Unsupported,
            false,
            false,
        ),
        ("NOPROTO unsupported protocol version", Unsupported, false, false),
        (
            "ERR value is not an integer or out of range",
            InvalidArgument,
            false,
            false,
        ),
        ("ERR syntax error", Unsupported, false, false),
        (
            "ERR wrong number of arguments for 'idem|begin' command",
            Unsupported,
            false,
            false,
        ),
        (
            "CROSSSLOT Keys in request don't hash to the same slot",
            InvalidArgument,
            false,
            false,
        ),
        (
            "EXECABORT Transaction discarded because of previous errors.",
            Server,
            false,
            false,
        ),
        ("ERR max number of clients reached", Connection, true, false),
        ("ERR anything else", Server, false, false),
        ("SOMETHINGNEW with a text", Server, false, true),
    ] {
        let error = Error::from_command(error_reply(line));
        assert_eq!(
            (error.kind(), error.is_transient(), error.may_have_run()),
            (kind, transient, may_have_run),
            "{line}"
        );
        assert!(!format!("{error} {error:?}").contains("secret"), "{error:?}");
        // A pipeline may report only this error, although its other commands ran.
        let from_pipeline = Error::from(error_reply(line));
        assert_eq!(
            (from_pipeline.kind(), from_pipeline.may_have_run()),
            (kind, true),
            "{line}"
        );
    }
}

#[test]
fn a_changed_sentence_changes_no_decision() {
    let decisions = |line: &str| {
        let error = Error::from_command(error_reply(line));
        (
            error.kind(),
            error.may_have_run(),
            error.is_unanswered(),
            error.may_end_with_failover(),
        )
    };
    let codes = "READONLY LOADING MOVED CLUSTERDOWN NOREPLICAS MISCONF OOM IOERR WRONGTYPE NOAUTH NOPERM NOTLS ERR NEWCODE";
    for code in codes.split(' ') {
        for sentence in [
            "the command was not executed",
            "not enough replicas",
            "timeout: the command may have run",
            "the record has no deadline",
            "this port requires TLS",
        ] {
            assert_eq!(
                decisions(&format!("{code} {sentence}")),
                decisions(code),
                "{code} {sentence}"
            );
        }
    }
}

#[test]
fn local_errors_are_classified() {
    use ErrorKind::*;
    let io = |kind: io::ErrorKind| RedisError::from(io::Error::from(kind));
    let local = |kind: redis::ErrorKind| RedisError::from((kind, "text"));
    // The `redis` crate's errors for a failed SELECT in the handshake, and for a truncated reply.
    let refused = |text: &str| {
        let kind = redis::ServerErrorKind::ResponseError.into();
        RedisError::from((kind, "Redis server refused to switch database", text.to_owned()))
    };
    let truncated = || {
        let text = "Parse error at 8: Unexpected end of input";
        RedisError::from(redis::ParsingError::from(text))
    };
    for (error, kind) in [
        (io(io::ErrorKind::ConnectionRefused), Connection),
        (io(io::ErrorKind::TimedOut), Timeout),
        (io(io::ErrorKind::ConnectionReset), Connection),
        (local(redis::ErrorKind::Parse), Protocol),
        (truncated(), Connection),
        (refused("Redis is loading the dataset in memory"), Connection),
        (error_reply("SOMETHINGNEW in a handshake"), Server),
        (error_reply("NOAUTH"), Denied),
    ] {
        let error = not_sent(error);
        assert_eq!(
            (error.kind(), error.may_have_run(), error.is_unanswered()),
            (kind, false, true),
            "{error}"
        );
    }
    for (error, kind, may_have_run) in [
        // A retrying connection may have sent the command in an earlier attempt.
        (io(io::ErrorKind::ConnectionRefused), Connection, true),
        (io(io::ErrorKind::BrokenPipe), Connection, true),
        (io(io::ErrorKind::ConnectionReset), Connection, true),
        (io(io::ErrorKind::UnexpectedEof), Connection, true),
        (io(io::ErrorKind::TimedOut), Timeout, true),
        (io(io::ErrorKind::WouldBlock), Timeout, true),
        (local(redis::ErrorKind::Parse), Protocol, true),
        (truncated(), Connection, true),
        (refused("DB index is out of range"), Connection, true),
        (local(redis::ErrorKind::UnexpectedReturnType), Protocol, true),
        (local(redis::ErrorKind::AuthenticationFailed), Denied, false),
        (
            local(redis::ErrorKind::InvalidClientConfig),
            InvalidArgument,
            false,
        ),
        (local(redis::ErrorKind::Client), Connection, true),
        (local(redis::ErrorKind::EmptySentinelList), InvalidArgument, false),
        (
            local(redis::ErrorKind::MasterNameNotFoundBySentinel),
            Connection,
            false,
        ),
        (
            local(redis::ErrorKind::ClusterConnectionNotFound),
            Connection,
            true,
        ),
        (local(redis::ErrorKind::RESP3NotSupported), Unsupported, false),
    ] {
        let text = error.to_string();
        for error in [Error::from_command(error.clone()), Error::from(error)] {
            assert_eq!(
                (error.kind(), error.may_have_run()),
                (kind, may_have_run),
                "{text}"
            );
        }
    }
}

#[test]
fn quoted_arguments_are_redacted() {
    for line in [
        "ERR unknown command 'IDEM', with args beginning with: 'secret' 'BEGIN' ",
        "ERR Unknown subcommand or wrong number of arguments for \"secret\"",
        "WRONGTYPE of `secret`",
        "NOPERM No permissions to access the 'secret' key",
        "SOMETHINGNEW 'secret'",
    ] {
        for error in [
            Error::from_command(error_reply(line)),
            Error::from(error_reply(line)),
            not_sent(error_reply(line)),
        ] {
            let output = format!("{error} {error:?} {:?}", std::error::Error::source(&error));
            assert!(!output.contains("secret"), "{output}");
        }
    }
}

#[test]
fn a_refused_command_is_named() {
    let line = "NOPERM User shop has no permissions to run the 'sentinel' command";
    assert!(Error::from_command(error_reply(line)).to_string().contains(line));
    let long = line.replace("shop", &"x".repeat(10_000));
    assert!(Error::from_command(error_reply(&long)).to_string().len() < 1_000);
}
