//! Encodes replies.
//!
//! A command builds a [`Reply`] independently of the client's protocol version. For RESP2, [`encode`] converts the
//! RESP3 types as Redis does.
//!
//! Simple strings and errors can quote client input. The encoder replaces their line ends with spaces, so that a client
//! cannot inject a second reply.
//!
//! `Ok`, `Pong`, `Simple`, `Int`, `Bulk`, `Null` and `Bulks` with up to three elements allocate only to grow the output
//! buffer.

use std::borrow::Cow;

use smallvec::SmallVec;

/// The version of RESP that a connection speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Protocol {
    /// The default for a new connection.
    #[default]
    Resp2,
    /// After `HELLO 3`: maps, sets, doubles, verbatim strings and push messages exist.
    Resp3,
}

impl Protocol {
    /// The version as `HELLO` takes and reports it.
    pub const fn number(self) -> i64 {
        match self {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        }
    }
}

/// One reply, borrowing what it can from the keyspace or the request.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply<'a> {
    /// `+OK`.
    Ok,
    /// `+PONG`.
    Pong,
    /// A short status in one line.
    Simple(&'a str),
    /// The whole text of an error; its first word is the code (`ERR`, `WRONGTYPE`, …).
    Error(Cow<'a, str>),
    /// An integer.
    Int(i64),
    /// A binary string.
    Bulk(&'a [u8]),
    /// A binary string made for this reply.
    Owned(Vec<u8>),
    /// A null bulk string.
    Null,
    /// A null array.
    NullArray,
    /// An array of binary strings; up to three are stored inline.
    Bulks(SmallVec<&'a [u8], 3>),
    /// An array of anything.
    Array(Vec<Reply<'a>>),
    /// Keys and values; in RESP2 a flat array of both.
    Map(Vec<(Reply<'a>, Reply<'a>)>),
    /// Distinct values without order; in RESP2 an array.
    Set(Vec<Reply<'a>>),
    /// An out-of-band message; in RESP2 an array.
    Push(Vec<Reply<'a>>),
    /// Several consecutive replies to one command, such as one per channel for SUBSCRIBE. Must not be nested.
    Frames(Vec<Reply<'a>>),
    /// A finite floating-point number; in RESP2 a bulk string.
    Double(f64),
    /// A text for people; in RESP2 a bulk string.
    Verbatim(String),
}

impl<'a> Reply<'a> {
    /// An error from its whole text, code first.
    pub fn error(text: impl Into<Cow<'a, str>>) -> Reply<'a> {
        Reply::Error(text.into())
    }

    /// An array of binary strings.
    #[inline]
    pub fn bulks(strings: &[&'a [u8]]) -> Reply<'a> {
        Reply::Bulks(SmallVec::from(strings))
    }

    /// A map with fixed names.
    pub fn fields(fields: impl IntoIterator<Item = (&'static str, Reply<'a>)>) -> Reply<'a> {
        let pairs = fields.into_iter().map(|(name, value)| (Reply::text(name), value));
        Reply::Map(pairs.collect())
    }

    /// A bulk string from text.
    pub const fn text(text: &'a str) -> Reply<'a> {
        Reply::Bulk(text.as_bytes())
    }
}

/// Appends `reply` to `out` in the given protocol version.
pub fn encode(reply: &Reply<'_>, protocol: Protocol, out: &mut Vec<u8>) {
    let resp3 = protocol == Protocol::Resp3;
    match reply {
        Reply::Ok => out.extend_from_slice(b"+OK\r\n"),
        Reply::Pong => out.extend_from_slice(b"+PONG\r\n"),
        Reply::Simple(text) => line(b'+', text, out),
        Reply::Error(text) => line(b'-', text, out),
        Reply::Int(value) => number_line(b':', *value, out),
        Reply::Bulk(bytes) => bulk(bytes, out),
        Reply::Owned(bytes) => bulk(bytes, out),
        Reply::Null | Reply::NullArray if resp3 => out.extend_from_slice(b"_\r\n"),
        Reply::Null => out.extend_from_slice(b"$-1\r\n"),
        Reply::NullArray => out.extend_from_slice(b"*-1\r\n"),
        Reply::Bulks(strings) => {
            header(b'*', strings.len(), out);
            for string in strings {
                bulk(string, out);
            }
        }
        Reply::Array(items) => sequence(b'*', items, protocol, out),
        Reply::Set(items) => sequence(if resp3 { b'~' } else { b'*' }, items, protocol, out),
        Reply::Push(items) => sequence(if resp3 { b'>' } else { b'*' }, items, protocol, out),
        Reply::Frames(frames) => frames.iter().for_each(|frame| encode(frame, protocol, out)),
        Reply::Map(pairs) => {
            if resp3 {
                header(b'%', pairs.len(), out);
            } else {
                header(b'*', pairs.len() * 2, out);
            }
            for (key, value) in pairs {
                encode(key, protocol, out);
                encode(value, protocol, out);
            }
        }
        Reply::Double(value) if resp3 => {
            out.push(b',');
            out.extend_from_slice(value.to_string().as_bytes());
            out.extend_from_slice(b"\r\n");
        }
        Reply::Double(value) => bulk(value.to_string().as_bytes(), out),
        Reply::Verbatim(text) if resp3 => {
            header(b'=', text.len() + 4, out);
            out.extend_from_slice(b"txt:");
            out.extend_from_slice(text.as_bytes());
            out.extend_from_slice(b"\r\n");
        }
        Reply::Verbatim(text) => bulk(text.as_bytes(), out),
    }
}

fn sequence(kind: u8, items: &[Reply<'_>], protocol: Protocol, out: &mut Vec<u8>) {
    header(kind, items.len(), out);
    for item in items {
        encode(item, protocol, out);
    }
}

#[inline(always)]
fn header(kind: u8, count: usize, out: &mut Vec<u8>) {
    // A copy of a fixed size needs no call of `memcpy`.
    let digit = |place: usize| b"0123456789"[count / place % 10];
    match count {
        0..10 => out.extend_from_slice(&[kind, digit(1), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[kind, digit(10), digit(1), b'\r', b'\n']),
        100..1000 => out.extend_from_slice(&[kind, digit(100), digit(10), digit(1), b'\r', b'\n']),
        _ => number_line(kind, count, out),
    }
}

fn number_line(kind: u8, number: impl itoa::Integer, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    out.extend_from_slice(b"\r\n");
}

fn bulk(bytes: &[u8], out: &mut Vec<u8>) {
    // Reserve once, to avoid several reallocations.
    out.reserve(bytes.len() + 16);
    header(b'$', bytes.len(), out);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn line(kind: u8, text: &str, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend(
        text.bytes()
            .map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }),
    );
    out.extend_from_slice(b"\r\n");
}
