//! The spilled records that one connection's next command needs.

use std::collections::BTreeMap;

use idem_protocol::command::errors::Text;
use idem_protocol::results::Reference;

const UNREADABLE: &str =
    "IOERR The stored result cannot be read; the key stays. The server's log names the file.";

/// The bookkeeping of one load, for the memory accounting.
const OVERHEAD_BYTES: usize = 96;

/// The command needs a spilled record that its session has not loaded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NotLoaded;

/// The reason why a command has stopped before it reached a decision.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The client gets this error.
    Error(Text),
    /// The node decides the command again after the load.
    NotLoaded,
}

impl<T: Into<Text>> From<T> for Stop {
    fn from(error: T) -> Stop {
        Stop::Error(error.into())
    }
}

/// A request to read one spilled record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load {
    /// The key's database.
    pub db: u8,
    /// The key, which the item must match.
    pub key: Box<[u8]>,
    /// The location of the item.
    pub reference: Reference,
}

/// The place of a completed record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A copy of the resident record.
    Memory(Vec<u8>),
    /// The read that returns the spilled record.
    Disk(Load),
}

/// The loads of a session. They last until its next reply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Loads(Option<Box<Planned>>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Planned {
    wanted: Vec<Load>,
    /// `None` for a failed read.
    read: BTreeMap<Reference, Option<Vec<u8>>>,
    bytes: usize,
}

impl Loads {
    /// The records to read after [`Retry::LoadFirst`](crate::Retry::LoadFirst), sorted by file and offset.
    pub fn take_wanted(&mut self) -> Vec<Load> {
        let planned = self.0.as_mut();
        planned.map_or_else(Vec::new, |planned| std::mem::take(&mut planned.wanted))
    }

    /// Stores a record that was read. `None` makes the command reply `IOERR`.
    pub fn deliver(&mut self, reference: Reference, value: Option<Vec<u8>>) {
        if let Some(planned) = &mut self.0 {
            planned.read.insert(reference, value);
        }
    }

    /// The memory of all planned loads, including those that are still being read.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |planned| planned.bytes)
    }

    /// The record at `reference`.
    ///
    /// # Errors
    /// `IOERR` after a failed read, and [`Stop::NotLoaded`] without a read.
    pub(crate) fn get(&self, reference: Reference) -> Result<&[u8], Stop> {
        match self.0.as_ref().and_then(|planned| planned.read.get(&reference)) {
            Some(Some(value)) => Ok(value),
            Some(None) => Err(UNREADABLE.into()),
            None => Err(Stop::NotLoaded),
        }
    }

    /// Replaces the plan with the `needed` records whose values fit into `bytes_max` together. Keeps those that were
    /// already read. Returns whether any must still be read.
    pub(crate) fn plan<'k>(
        &mut self,
        needed: impl Iterator<Item = (u8, &'k [u8], Reference)>,
        mut bytes_max: usize,
    ) -> bool {
        let mut earlier = self.0.take().unwrap_or_default().read;
        let (mut planned, mut wanted) = (Planned::default(), BTreeMap::new());
        for (db, key, reference) in needed {
            let bytes = reference.value_bytes as usize;
            if bytes > bytes_max || planned.read.contains_key(&reference) || wanted.contains_key(&reference) {
                continue;
            }
            bytes_max -= bytes;
            // The reader holds the key twice: in the request and in the item.
            planned.bytes += bytes + 2 * key.len() + OVERHEAD_BYTES;
            if let Some(value) = earlier.remove(&reference) {
                planned.read.insert(reference, value);
            } else {
                let key = key.into();
                wanted.insert(reference, Load { db, key, reference });
            }
        }
        let is_missing = !wanted.is_empty();
        planned.wanted = wanted.into_values().collect();
        self.0 = (planned.bytes > 0).then(|| Box::new(planned));
        is_missing
    }

    #[inline]
    pub(crate) fn clear(&mut self) {
        self.0 = None;
    }
}
