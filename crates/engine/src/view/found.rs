//! A live key, whether the table or a result file has it.

use idem_protocol::Deadline;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::results::{Place, Stored, Value};
use idem_protocol::wal::PackedHash;

use crate::keyspace::{EntryRef, ValueRef};

pub(super) const UNREADABLE: &str =
    "IOERR The stored result cannot be read; the key stays. The server's log names the file.";
pub(super) const OVER_BUDGET: &str =
    "ERR the command needs too many bytes of result files at once; ask for fewer keys";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Found<'k> {
    pub(crate) deadline: Deadline,
    pub(crate) value: Content<'k>,
    pub(crate) item: Option<Place>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Content<'k> {
    String(&'k [u8]),
    Hash(PackedHash<'k>),
    /// A completed IDEM record of this length that was not read.
    Skipped(usize),
    /// A completed IDEM record that cannot be read.
    Lost,
}

impl<'k> Content<'k> {
    #[inline(always)]
    pub(crate) fn string(self) -> Result<&'k [u8], Text> {
        match self {
            Content::String(bytes) => Ok(bytes),
            Content::Hash(_) => Err(errors::wrong_type()),
            Content::Skipped(_) => Err(OVER_BUDGET.into()),
            Content::Lost => Err(UNREADABLE.into()),
        }
    }

    pub(crate) fn string_len(self) -> Result<usize, Text> {
        match self {
            Content::Skipped(bytes) => Ok(bytes),
            other => other.string().map(<[u8]>::len),
        }
    }
}

impl<'k> From<EntryRef<'k>> for Found<'k> {
    #[inline(always)]
    fn from(entry: EntryRef<'k>) -> Self {
        let value = match entry.value() {
            ValueRef::String(bytes) => Content::String(bytes),
            ValueRef::Hash(hash) => Content::Hash(hash),
        };
        Found {
            deadline: entry.deadline(),
            value,
            item: entry.item(),
        }
    }
}

impl<'k> From<&'k Stored> for Found<'k> {
    fn from(stored: &'k Stored) -> Self {
        let value = match &stored.value {
            Value::Bytes(bytes) => Content::String(bytes),
            Value::Skipped(bytes) => Content::Skipped(*bytes as usize),
            Value::Lost => Content::Lost,
        };
        Found {
            deadline: stored.deadline,
            value,
            item: Some(stored.place),
        }
    }
}
