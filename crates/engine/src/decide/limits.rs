//! Limits that stop a small request from causing a huge reply or a long computation.
//!
//! * MGET can name one large value a million times, so its reply bytes are limited. KEYS returns each key once, and needs no
//!   limit.
//! * Each name in `COMMAND DOCS` or `CONFIG GET` can produce hundreds of times its size, so names are limited.
//! * Matching a glob with a star costs up to pattern length times key length, so pattern length is limited.

use idem_protocol::command::errors::Text;
use idem_protocol::resp::Args;

use crate::view::View;

/// Maximum names or patterns per command.
const NAMES_MAX: usize = 1024;

/// Maximum total bytes of these names or patterns.
const NAMES_BYTES_MAX: usize = 64 << 10;

/// Maximum bytes of a pattern that is matched against many keys or channels.
const PATTERN_BYTES_MAX: usize = 1024;

/// Returns `names`, or an error for more than 1024 names or 64 KiB in total.
pub fn names(names: Args<'_>) -> Result<Args<'_>, Text> {
    if names.len() > NAMES_MAX {
        return Err(format!("ERR more than {NAMES_MAX} names or patterns in one call, ask for fewer").into());
    }
    if names.iter().map(<[u8]>::len).sum::<usize>() > NAMES_BYTES_MAX {
        return Err(
            format!("ERR the names or patterns have more than {NAMES_BYTES_MAX} bytes together").into(),
        );
    }
    Ok(names)
}

/// Returns `pattern`, or an error if it exceeds 1024 bytes.
pub fn pattern(pattern: &[u8]) -> Result<&[u8], Text> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("ERR the pattern has more than {PATTERN_BYTES_MAX} bytes").into());
    }
    Ok(pattern)
}

/// Maximum value bytes per reply, unless `proto-max-bulk-len` is larger.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// The limit for the values of one reply. It also limits what one command or transaction loads.
pub(crate) fn reply_bytes_max(bulk_bytes_max: usize) -> usize {
    REPLY_BYTES_MAX.max(bulk_bytes_max)
}

/// Counts the value bytes of one reply.
pub(super) struct ReplyBytes {
    used: usize,
    limit: usize,
}

impl ReplyBytes {
    pub(super) fn new(view: &View<'_>) -> Self {
        ReplyBytes {
            used: 0,
            limit: reply_bytes_max(view.bulk_bytes_max()),
        }
    }

    /// Counts a value of this size, and fails if the reply exceeds the limit.
    pub(super) fn count(&mut self, bytes: usize) -> Result<(), Text> {
        self.used = self.used.saturating_add(bytes);
        if self.used > self.limit {
            return Err(format!(
                "ERR the values have more than {} bytes together, ask for fewer",
                self.limit
            )
            .into());
        }
        Ok(())
    }
}
