//! An incremental decoder for the types that [`encode`](crate::resp::encode) writes.
//!
//! The decoder keeps the unparsed bytes and a stack of incomplete aggregates. It does not recurse, and it never
//! allocates by a declared count or length. It does not limit the size of a reply, so it suits only a trusted server.

use super::tree::Value;
use crate::resp::error::ProtocolError;
use crate::resp::number::{parse_i64, parse_u64};

/// Dropping a [`Value`] recurses, so its depth needs a bound.
const DEPTH_MAX: usize = 32;

/// Decodes received bytes into [`Value`]s.
#[derive(Debug, Default)]
pub struct ReplyDecoder {
    buffer: Vec<u8>,
    /// The offset of the first unparsed byte in `buffer`.
    position: usize,
    open: Vec<Open>,
}

/// An aggregate that waits for elements.
#[derive(Debug)]
struct Open {
    /// The type byte.
    kind: u8,
    /// The declared elements. A map's pairs count twice.
    count: usize,
    items: Vec<Value>,
}

/// A scalar value, or the header of an aggregate.
enum Element {
    Scalar(Value),
    Begin(Open),
}

impl ReplyDecoder {
    /// A decoder that has received nothing.
    pub fn new() -> ReplyDecoder {
        ReplyDecoder::default()
    }

    /// Buffers received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.position));
        self.buffer.extend_from_slice(bytes);
    }

    /// The next whole reply, `None` when more bytes are needed. An invalid element stays in the buffer, so an error is final.
    #[expect(
        clippy::should_implement_trait,
        reason = "unlike an iterator, the decoder can continue after None"
    )]
    pub fn next(&mut self) -> Result<Option<Value>, ProtocolError> {
        loop {
            let value = match self.open.pop_if(|open| open.items.len() == open.count) {
                Some(complete) => complete.into_value(),
                None => match self.element()? {
                    None => return Ok(None),
                    Some(Element::Scalar(value)) => value,
                    Some(Element::Begin(open)) => {
                        self.open.push(open);
                        continue;
                    }
                },
            };
            match self.open.last_mut() {
                Some(parent) => parent.items.push(value),
                None => return Ok(Some(value)),
            }
        }
    }

    /// Whether the decoder holds bytes or elements that it has not returned yet.
    pub fn in_reply(&self) -> bool {
        self.position < self.buffer.len() || !self.open.is_empty()
    }

    /// Consumes the next element from the buffer.
    fn element(&mut self) -> Result<Option<Element>, ProtocolError> {
        let malformed = ProtocolError::MalformedReply;
        let pending = &self.buffer[self.position..];
        let Some(newline) = memchr::memchr(b'\n', pending) else {
            return Ok(None);
        };
        let [kind, line @ .., b'\r'] = &pending[..newline] else {
            return Err(malformed);
        };
        let size = || {
            parse_u64(line)
                .and_then(|size| usize::try_from(size).ok())
                .ok_or(malformed)
        };
        let mut used = newline + 1;
        let element = match kind {
            _ if line.contains(&b'\r') => return Err(malformed),
            b'+' => Element::Scalar(Value::Simple(text(line))),
            b'-' => Element::Scalar(Value::Error(text(line))),
            b':' => Element::Scalar(Value::Int(parse_i64(line).ok_or(malformed)?)),
            b',' => Element::Scalar(Value::Double(text(line).parse().map_err(|_| malformed)?)),
            b'_' if line.is_empty() => Element::Scalar(Value::Null),
            b'$' | b'*' if line == b"-1" => Element::Scalar(Value::Null),
            b'$' | b'=' => {
                let Some(body) = pending[used..].get(..size()?.saturating_add(2)) else {
                    return Ok(None);
                };
                used += body.len();
                Element::Scalar(string(*kind, body).ok_or(malformed)?)
            }
            b'*' | b'~' | b'>' | b'%' if self.open.len() < DEPTH_MAX => Element::Begin(Open {
                kind: *kind,
                count: size()?.saturating_mul(if *kind == b'%' { 2 } else { 1 }),
                items: Vec::new(),
            }),
            _ => return Err(malformed),
        };
        self.position += used;
        Ok(Some(element))
    }
}

impl Open {
    fn into_value(self) -> Value {
        match self.kind {
            b'~' => Value::Set(self.items),
            b'>' => Value::Push(self.items),
            b'%' => {
                let mut items = self.items.into_iter();
                Value::Map(std::iter::from_fn(|| items.next().zip(items.next())).collect())
            }
            _ => Value::Array(self.items),
        }
    }
}

/// A bulk or verbatim string. `body` includes the line end.
fn string(kind: u8, body: &[u8]) -> Option<Value> {
    let bytes = body.strip_suffix(b"\r\n")?;
    Some(match kind {
        b'=' => Value::Verbatim(text(bytes.strip_prefix(b"txt:")?)),
        _ => Value::Bulk(bytes.to_vec()),
    })
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
