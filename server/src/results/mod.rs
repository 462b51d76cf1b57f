//! The threads that write and read result files. The store's state machine decides what they do.

mod readers;
mod writer;

pub(crate) use self::readers::{READS_PER_TURN, spawn_read};
pub(crate) use self::writer::{Index, ResultThread};
