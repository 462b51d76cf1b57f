//! Limits the total size of a transaction's replies.
//!
//! A reply above `client-output-buffer-limit` would disconnect the client without telling it that its transaction ran. A
//! command whose reply does not fit therefore fails and is not applied.

use idem_protocol::resp::encode::Reply;

/// Maximum reply bytes per transaction, unless one value may be larger.
const REPLY_BYTES_MAX: usize = 48 << 20;

/// A command starts only with this much room left. Short replies therefore always fit, which SELECT and the
/// [`Host`](crate::Host) rely on.
const ROOM_MIN: usize = 1024;

/// After this many oversized replies, all remaining commands fail. Building a reply costs time even if it is discarded.
const OVERFLOWS_MAX: u32 = 1024;

pub(crate) const REPLIES_TOO_LARGE: &str = "ERR transaction replies too large; command not executed";

#[derive(Debug)]
pub(crate) struct ReplyBudget {
    /// The maximum length of the output buffer.
    end: usize,
    overflows: u32,
}

impl ReplyBudget {
    /// A budget for the replies that follow the current contents of `out`.
    pub(crate) fn new(out: &[u8], bulk_bytes_max: usize) -> Self {
        let bytes = REPLY_BYTES_MAX.max(bulk_bytes_max.saturating_add(1 << 20));
        ReplyBudget {
            end: out.len().saturating_add(bytes),
            overflows: 0,
        }
    }

    /// Whether all remaining commands must fail.
    pub(crate) fn is_exhausted(&self, out: &[u8]) -> bool {
        out.len() + ROOM_MIN > self.end || self.overflows >= OVERFLOWS_MAX
    }

    /// Whether `reply` may be appended to `out`.
    pub(crate) fn admits(&mut self, reply: &Reply<'_>, out: &[u8]) -> bool {
        let fits = out.len() + encoded_len_max(reply) <= self.end;
        self.overflows += u32::from(!fits);
        fits
    }
}

/// A close upper bound of the encoded size in either protocol. It does not copy any value.
fn encoded_len_max(reply: &Reply<'_>) -> usize {
    let header = |count: usize| count.max(1).ilog10() as usize + 4;
    let string = |len: usize| header(len) + len + 2;
    match reply {
        Reply::Ok | Reply::Pong | Reply::Null | Reply::NullArray | Reply::Bool(_) => 7,
        Reply::Int(_) | Reply::Double(_) => 32,
        Reply::Simple(text) => string(text.len()),
        Reply::Error(text) | Reply::Verbatim(_, text) => string(text.len() + 4),
        Reply::Bulk(bytes) => string(bytes.len()),
        Reply::Owned(bytes) => string(bytes.len()),
        Reply::Bulks(items) => {
            header(items.len()) + items.iter().map(|item| string(item.len())).sum::<usize>()
        }
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) | Reply::Frames(items) => {
            header(items.len()) + items.iter().map(encoded_len_max).sum::<usize>()
        }
        Reply::Map(pairs) => {
            let items = pairs.iter().flat_map(|(key, value)| [key, value]);
            header(2 * pairs.len()) + items.map(encoded_len_max).sum::<usize>()
        }
    }
}
