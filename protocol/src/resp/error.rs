//! Protocol errors. The texts match Redis, because clients and operators search for them.

/// A protocol error. `Display` gives the single-line text after `-ERR `.
///
/// The stream cannot be resynchronized afterwards. The server sends the error and closes the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The count after `*` is not an integer or exceeds the limit.
    #[error("Protocol error: invalid multibulk length")]
    InvalidMultibulkLength,
    /// `$` is not followed by a whole number from 0 to the limit.
    #[error("Protocol error: invalid bulk length")]
    InvalidBulkLength,
    /// An argument of an array does not begin with `$`.
    #[error("Protocol error: expected '$', got '{}'", Escaped(*.0))]
    ExpectedBulk(u8),
    /// A bulk string is not followed by CRLF. Redis does not check this, but a wrong length would corrupt all later
    /// commands.
    #[error("Protocol error: expected CRLF after bulk string")]
    ExpectedLineEnd,
    /// An inline command is longer than the limit.
    #[error("Protocol error: too big inline request")]
    InlineTooLong,
    /// The line with an array's count is longer than the limit.
    #[error("Protocol error: too big mbulk count string")]
    CountLineTooLong,
    /// The line with a bulk string's length is longer than the limit.
    #[error("Protocol error: too big bulk count string")]
    BulkLineTooLong,
    /// An inline command has an unclosed quote, or text directly after a closing quote.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// One request of 4 GiB or more.
    #[error("Protocol error: too big request")]
    RequestTooLong,
    /// A reply is invalid, or has a type that the server does not send.
    #[error("Protocol error: malformed reply")]
    MalformedReply,
}

/// Escapes a non-printable byte, so that binary input cannot corrupt a reply or a log line.
struct Escaped(u8);

impl std::fmt::Display for Escaped {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            b' '..=b'~' => write!(f, "{}", char::from(self.0)),
            other => write!(f, "\\x{other:02x}"),
        }
    }
}
