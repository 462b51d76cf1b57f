//! Limits the total size of a transaction's replies.
//!
//! EXEC cannot wait for its client to read, so backpressure does not bound its reply. A command whose reply does not fit
//! therefore fails and is not applied.

use idem_protocol::resp::encode::Reply;

/// Maximum reply bytes per transaction, unless one value may be larger.
const REPLY_BYTES_MAX: usize = 48 << 20;

/// A command starts only with this much room left. Short replies therefore always fit, which SELECT relies on.
const ROOM_MIN: usize = 1024;

/// After this many oversized replies, all remaining commands fail. Building a reply costs time even if it is discarded.
const OVERFLOWS_MAX: u32 = 1024;

pub(crate) const REPLIES_TOO_LARGE: &str = "ERR transaction replies too large; command not executed";

const ERROR_BYTES: usize = "-\r\n".len() + REPLIES_TOO_LARGE.len();

/// The errors of the failed commands may exceed the limit by this much. The total then stays below the default
/// `client-output-buffer-limit`. A transaction with more commands keeps part of its budget free for their errors.
const ERRORS_BYTES_MAX: usize = 14 << 20;

#[derive(Debug)]
pub(crate) struct ReplyBudget {
    /// The maximum length of the output buffer, without the errors of later commands.
    end: usize,
    commands_left: usize,
    overflows: u32,
    /// Never cleared: a command after a failed SELECT would run in the wrong database.
    exhausted: bool,
}

impl ReplyBudget {
    /// A budget for the replies to `commands` commands, which follow the current contents of `out`.
    pub(crate) fn new(out: &[u8], commands: usize, bulk_bytes_max: usize) -> Self {
        let bytes = REPLY_BYTES_MAX.max(bulk_bytes_max.saturating_add(1 << 20));
        ReplyBudget {
            end: out.len().saturating_add(bytes),
            commands_left: commands,
            overflows: 0,
            exhausted: false,
        }
    }

    /// Advances to the next command. Returns false if this command and all later ones must fail.
    pub(crate) fn start_command(&mut self, out: &[u8]) -> bool {
        self.commands_left -= 1;
        self.exhausted |= self.room(out) < ROOM_MIN || self.overflows >= OVERFLOWS_MAX;
        !self.exhausted
    }

    /// Whether `reply` may be appended to `out`.
    pub(crate) fn admits(&mut self, reply: &Reply<'_>, out: &[u8]) -> bool {
        let fits = encoded_len_max(reply) <= self.room(out);
        self.overflows += u32::from(!fits);
        fits
    }

    fn room(&self, out: &[u8]) -> usize {
        let reserved_for_errors = (self.commands_left * ERROR_BYTES).saturating_sub(ERRORS_BYTES_MAX);
        self.end.saturating_sub(out.len() + reserved_for_errors)
    }
}

/// A close upper bound of the encoded size in either protocol. It does not copy any value.
fn encoded_len_max(reply: &Reply<'_>) -> usize {
    let header = |count: usize| count.max(1).ilog10() as usize + 4;
    let string = |len: usize| header(len) + len + 2;
    match reply {
        Reply::Ok | Reply::Pong | Reply::Null | Reply::NullArray => 7,
        Reply::Int(_) | Reply::Double(_) => 32,
        Reply::Simple(text) => string(text.len()),
        Reply::Error(text) => string(text.len() + 4),
        Reply::Verbatim(text) => string(text.len() + 4),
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

#[cfg(test)]
mod tests {
    use idem_protocol::resp::Protocol;
    use idem_protocol::resp::encode::{Reply, encode};

    use super::{REPLIES_TOO_LARGE, ReplyBudget};
    use crate::transaction::COMMANDS_MAX;

    /// Returns the output size and the number of failures of the longest transaction, if each command gets `reply`.
    fn run_longest(reply: &Reply<'_>) -> (usize, usize) {
        let mut out = Vec::new();
        let mut failures = 0;
        let mut error = Vec::new();
        encode(&Reply::error(REPLIES_TOO_LARGE), Protocol::Resp2, &mut error);
        let mut budget = ReplyBudget::new(&out, COMMANDS_MAX, 16 << 20);
        for _ in 0..COMMANDS_MAX {
            if budget.start_command(&out) && budget.admits(reply, &out) {
                encode(reply, Protocol::Resp2, &mut out);
            } else {
                out.extend_from_slice(&error);
                failures += 1;
            }
        }
        (out.len(), failures)
    }

    #[test]
    fn replies_and_errors_together_fit_the_default_output_buffer() {
        let (bytes, _) = run_longest(&Reply::Bulk(&[0; 1000]));
        assert!(bytes < 63 << 20, "{bytes}");
        assert_eq!(run_longest(&Reply::Ok), (5 * COMMANDS_MAX, 0));
    }
}
