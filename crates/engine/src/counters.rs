//! Statistics counters for INFO. They are not persisted.

use idem_protocol::resp::encode::Reply;

/// Totals since startup or the last `CONFIG RESETSTAT`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Commands processed, including rejected ones. A retried command counts once.
    pub commands: u64,
    /// Error replies by code.
    pub errors: ErrorCounts,
    /// Keys that reading commands found.
    pub keyspace_hits: u64,
    /// Keys that reading commands did not find.
    pub keyspace_misses: u64,
    /// Expired entries removed from memory.
    pub expired_keys: u64,
    /// Keys deleted to make room.
    pub evicted_keys: u64,
    /// One total per [`IdemMetric`].
    idem: [u64; IDEM_METRICS],
    /// Pending records without KEEP that have reached their deadline.
    pub idem_expired_pending: u64,
    /// Sliding records that have reached their deadline.
    pub idem_expired_sliding: u64,
    /// Operations whose records an ordinary command has removed or weakened. No reset hides them from the alert.
    pub idem_destroyed: u64,
}

/// The key lookups of one command.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lookups {
    pub(crate) hits: u32,
    pub(crate) misses: u32,
}

/// The first word of an error reply, in INFO order. Unknown words count as `ERR`, so clients cannot grow the set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the word of its name")]
pub enum ErrorCode {
    ClusterDown,
    CrossSlot,
    Err,
    ExecAbort,
    IoErr,
    Loading,
    Misconf,
    Moved,
    NoAuth,
    NoPerm,
    NoProto,
    NoReplicas,
    Oom,
    ReadOnly,
    WrongPass,
    WrongType,
}

/// Each code with its word.
pub const ERROR_CODES: [(ErrorCode, &str); 16] = [
    (ErrorCode::ClusterDown, "CLUSTERDOWN"),
    (ErrorCode::CrossSlot, "CROSSSLOT"),
    (ErrorCode::Err, "ERR"),
    (ErrorCode::ExecAbort, "EXECABORT"),
    (ErrorCode::IoErr, "IOERR"),
    (ErrorCode::Loading, "LOADING"),
    (ErrorCode::Misconf, "MISCONF"),
    (ErrorCode::Moved, "MOVED"),
    (ErrorCode::NoAuth, "NOAUTH"),
    (ErrorCode::NoPerm, "NOPERM"),
    (ErrorCode::NoProto, "NOPROTO"),
    (ErrorCode::NoReplicas, "NOREPLICAS"),
    (ErrorCode::Oom, "OOM"),
    (ErrorCode::ReadOnly, "READONLY"),
    (ErrorCode::WrongPass, "WRONGPASS"),
    (ErrorCode::WrongType, "WRONGTYPE"),
];

impl ErrorCode {
    /// The code of `reply` if it is an error.
    pub fn of_reply(reply: &Reply<'_>) -> Option<ErrorCode> {
        match reply {
            Reply::Error(text) => Some(ErrorCode::of(text)),
            _ => None,
        }
    }

    /// Whether the server had no room to run the command.
    pub(crate) fn is_refusal(self) -> bool {
        matches!(self, ErrorCode::Misconf | ErrorCode::Oom)
    }

    /// Extracts the code from an error message.
    pub fn of(text: &str) -> ErrorCode {
        let word = text.split(' ').next().unwrap_or(text);
        let found = ERROR_CODES.iter().find(|(_, known)| *known == word);
        found.map_or(ErrorCode::Err, |(code, _)| *code)
    }
}

/// The number of error replies per code.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErrorCounts([u64; ERROR_CODES.len()]);

impl ErrorCounts {
    /// Increments the count for `code`.
    pub fn count(&mut self, code: ErrorCode) {
        self.0[code as usize] += 1;
    }

    /// The codes with a nonzero count.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        ERROR_CODES
            .map(|(code, word)| (word, self.0[code as usize]))
            .into_iter()
            .filter(|(_, count)| *count > 0)
    }

    /// The sum over all codes.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }
}

pub(crate) const IDEM_METRICS: usize = IdemMetric::RefusedComplete as usize + 1;

/// The IDEM counter that a decision increments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdemMetric {
    /// BEGIN replied `acquired`.
    Acquired,
    /// BEGIN replied `pending`.
    Pending,
    /// BEGIN replied `abandoned`.
    Abandoned,
    /// BEGIN replied `conflict`.
    Conflict,
    /// BEGIN replied `completed`.
    Replayed,
    /// BEGIN got OOM at the limit of its key prefix.
    Limited,
    /// BEGIN got OOM at the limit of the sliding records.
    SlidingLimited,
    /// BEGIN was in doubt, and wrote a forgotten record. Its reply counts too.
    InDoubt,
    /// COMPLETE stored a result; a repeated COMPLETE that finds it stored is not counted again.
    Completed,
    /// ABORT removed or released a record.
    Aborted,
    /// EXTEND replied `1`.
    Extended,
    /// EXTEND replied `0`.
    RefusedExtend,
    /// COMPLETE replied `0`. This variant stays the last one.
    RefusedComplete,
}

impl Counters {
    /// Counts a processed command and its error, if any.
    pub(crate) fn count_command(&mut self, error: Option<ErrorCode>) {
        self.commands += 1;
        if let Some(code) = error {
            self.errors.count(code);
        }
    }

    pub(crate) fn count_lookups(&mut self, lookups: Lookups) {
        self.keyspace_hits += u64::from(lookups.hits);
        self.keyspace_misses += u64::from(lookups.misses);
    }

    pub(crate) fn count(&mut self, metric: IdemMetric) {
        self.idem[metric as usize] += 1;
    }

    /// The OOM replies that were caused by the memory, and not by the limit of a key prefix or of the sliding records.
    pub fn memory_refusals(&self) -> u64 {
        self.errors.0[ErrorCode::Oom as usize]
            - self.idem(IdemMetric::Limited)
            - self.idem(IdemMetric::SlidingLimited)
    }

    /// The counter for `metric`.
    pub fn idem(&self, metric: IdemMetric) -> u64 {
        self.idem[metric as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::{ERROR_CODES, ErrorCode, ErrorCounts};

    #[test]
    fn an_error_is_counted_by_its_first_word() {
        let mut counts = ErrorCounts::default();
        for (text, code) in [
            ("ERR syntax error", "ERR"),
            ("OOM command not allowed when used memory > 'maxmemory'.", "OOM"),
            ("WRONGTYPE", "WRONGTYPE"),
            ("MISCONF no space", "MISCONF"),
            ("OOMPH", "ERR"),
            ("oom small", "ERR"),
            (" OOM", "ERR"),
            ("", "ERR"),
        ] {
            assert_eq!(ERROR_CODES[ErrorCode::of(text) as usize].1, code, "{text:?}");
            counts.count(ErrorCode::of(text));
        }
        let expected = [("ERR", 5), ("MISCONF", 1), ("OOM", 1), ("WRONGTYPE", 1)];
        assert_eq!(counts.iter().collect::<Vec<_>>(), expected);
        assert_eq!(counts.total(), 8);
    }
}
