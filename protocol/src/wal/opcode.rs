//! Record types. Opcodes are never renumbered, and the numbers in between are free. A reader stops at an unknown opcode with
//! "newer format" and never skips it.

/// The type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Opcode {
    /// Stores a string with its deadline.
    StringPut = 1,
    /// Deletes a key of any type.
    Delete = 2,
    /// Sets a key's deadline.
    DeadlinePut = 3,
    /// Stores a hash with its deadline.
    HashPut = 4,
    /// Deletes all keys of one database.
    FlushDb = 6,
    /// Deletes all keys of all databases.
    FlushAll = 7,
    /// Hides one item of a result file.
    Tombstone = 8,
    /// Applies several changes of keys or of the horizon atomically.
    Transaction = 32,
    /// Starts a primary's epoch.
    EpochStart = 48,
    /// Stores a shard's slots, its open move and the other shards.
    Ownership = 49,
    /// Advances the log's time.
    Clock = 50,
    /// Ends a span, and with it the open result files.
    Seal = 51,
    /// Drops a result file that has no visible item left.
    DropFile = 52,
    /// Stores an IDEM transition together with its deadline.
    IdempotencyPut = 53,
    /// Sets or clears the horizon.
    Horizon = 54,
}

impl Opcode {
    /// All opcodes in ascending order.
    pub const ALL: [Opcode; 15] = [
        Opcode::StringPut,
        Opcode::Delete,
        Opcode::DeadlinePut,
        Opcode::HashPut,
        Opcode::FlushDb,
        Opcode::FlushAll,
        Opcode::Tombstone,
        Opcode::Transaction,
        Opcode::EpochStart,
        Opcode::Ownership,
        Opcode::Clock,
        Opcode::Seal,
        Opcode::DropFile,
        Opcode::IdempotencyPut,
        Opcode::Horizon,
    ];

    /// The byte on disk.
    pub const fn to_byte(self) -> u8 {
        self as u8
    }

    /// Returns `None` for an unknown opcode.
    pub fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|opcode| opcode.to_byte() == byte)
    }

    /// The name that tools print.
    pub const fn name(self) -> &'static str {
        match self {
            Opcode::StringPut => "StringPut",
            Opcode::Delete => "Delete",
            Opcode::DeadlinePut => "DeadlinePut",
            Opcode::HashPut => "HashPut",
            Opcode::FlushDb => "FlushDb",
            Opcode::FlushAll => "FlushAll",
            Opcode::Transaction => "Transaction",
            Opcode::EpochStart => "EpochStart",
            Opcode::Ownership => "Ownership",
            Opcode::Clock => "Clock",
            Opcode::Tombstone => "Tombstone",
            Opcode::Seal => "Seal",
            Opcode::DropFile => "DropFile",
            Opcode::IdempotencyPut => "IdempotencyPut",
            Opcode::Horizon => "Horizon",
        }
    }

    /// Whether a Transaction may contain this opcode.
    pub const fn is_transactional(self) -> bool {
        matches!(
            self,
            Opcode::StringPut
                | Opcode::Delete
                | Opcode::DeadlinePut
                | Opcode::HashPut
                | Opcode::FlushDb
                | Opcode::FlushAll
                | Opcode::Tombstone
                | Opcode::IdempotencyPut
                | Opcode::Horizon
        )
    }
}

/// Why a key was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DeleteReason {
    /// A command deleted the key.
    Command = 0,
    /// The server evicted the key at the memory limit.
    Evicted = 1,
    /// A shard removed the key during a move of its slot.
    Moved = 2,
}

impl DeleteReason {
    /// The byte on disk.
    pub const fn to_byte(self) -> u8 {
        self as u8
    }

    /// Returns `None` for an unknown reason.
    pub const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(DeleteReason::Command),
            1 => Some(DeleteReason::Evicted),
            2 => Some(DeleteReason::Moved),
            _ => None,
        }
    }
}

/// Why an epoch began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EpochReason {
    /// A primary started.
    Start = 0,
    /// A replica was promoted.
    Promotion = 1,
    /// A log was restored into a new directory.
    Restore = 2,
}

impl EpochReason {
    /// The byte on disk.
    pub const fn to_byte(self) -> u8 {
        self as u8
    }

    /// Returns `None` for an unknown reason.
    pub const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(EpochReason::Start),
            1 => Some(EpochReason::Promotion),
            2 => Some(EpochReason::Restore),
            _ => None,
        }
    }
}
