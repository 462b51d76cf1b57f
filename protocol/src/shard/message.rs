//! The messages on a link between shards: `length u32, type u8, body`. A hello of the kind `Shard` precedes them.
//!
//! ```text
//! hints:   Subscribe ─▶          ◀─ Hint, then a Hint after each change, and Heartbeats
//! a move:  Start, Keys…, End ─▶  ◀─ Accepted or Refused, for each message
//! ```

use std::sync::Arc;

use super::codec::{ShardError, read_all, read_flag, read_id, read_option, require};
use super::{MoveId, Ownership, ShardId};
use crate::cursor::TEXT_BYTES_MAX;
use crate::{NodeId, UnixMs};

/// The size of a message's length.
pub const FRAME_PREFIX_BYTES: usize = 4;

/// One node's report about its shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hint {
    /// The sender's shard.
    pub shard: ShardId,
    /// The sender.
    pub node: NodeId,
    /// The sender's client port without TLS, or 0.
    pub plain_port: u16,
    /// The sender's client port with TLS, or 0.
    pub tls_port: u16,
    /// The newest epoch of the shard's register, or 0 for a single node.
    pub epoch: u64,
    /// The primary of that epoch.
    pub primary: NodeId,
    /// The sender is the primary, and accepts commands.
    pub is_serving: bool,
    /// The newest record that the sender has committed as a primary.
    pub record: Option<Arc<Ownership>>,
}

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardMessage {
    /// Type 1: asks for hints. A node of another shard names the shard that it expects at this address.
    Subscribe(Option<ShardId>),
    /// Type 2.
    Hint(Hint),
    /// Type 3: the last hint still holds.
    Heartbeat,
    /// Type 4: a source offers a move.
    Start {
        /// The source.
        source: ShardId,
        /// The move.
        id: MoveId,
    },
    /// Type 5: the present state of some keys.
    Keys {
        /// The source's clock, at or before the sending.
        time: UnixMs,
        /// Whole records, with lsn 0 and time 0.
        records: Vec<u8>,
    },
    /// Type 6: the source has paused the slots, and has sent every key.
    End,
    /// Type 7: the target has appended everything so far. Only its `Received` record proves a commit.
    Accepted,
    /// Type 8: the target cannot continue, for this reason.
    Refused(String),
}

impl ShardMessage {
    /// The limit for type and body: a record of 512 MiB, after a batch of smaller ones.
    const BYTES_MAX: u64 = (512 + 64) << 20;
    /// The limit for the records of `Keys`.
    pub const RECORDS_BYTES_MAX: u64 = Self::BYTES_MAX - 9;

    /// Encodes the message with its length.
    ///
    /// # Panics
    /// If the message exceeds the limit.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![0; FRAME_PREFIX_BYTES];
        match self {
            ShardMessage::Subscribe(expected) => {
                out.extend([1, expected.is_some().into()]);
                out.extend(expected.iter().flat_map(|id| id.0));
            }
            ShardMessage::Hint(hint) => {
                out.push(2);
                out.extend(hint.shard.0.into_iter().chain(hint.node.0));
                out.extend(
                    [hint.plain_port, hint.tls_port]
                        .into_iter()
                        .flat_map(u16::to_le_bytes),
                );
                out.extend(hint.epoch.to_le_bytes().into_iter().chain(hint.primary.0));
                out.extend([hint.is_serving, hint.record.is_some()].map(u8::from));
                out.extend(hint.record.iter().flat_map(|record| record.encode()));
            }
            ShardMessage::Heartbeat => out.push(3),
            ShardMessage::Start { source, id } => {
                out.push(4);
                out.extend_from_slice(&source.0);
                id.put(&mut out);
            }
            ShardMessage::Keys { time, records } => {
                out.push(5);
                out.extend_from_slice(&time.get().to_le_bytes());
                out.extend_from_slice(records);
            }
            ShardMessage::End => out.push(6),
            ShardMessage::Accepted => out.push(7),
            ShardMessage::Refused(reason) => {
                out.push(8);
                out.extend_from_slice(&reason.as_bytes()[..reason.floor_char_boundary(TEXT_BYTES_MAX)]);
            }
        }
        let length = u32::try_from(out.len() - FRAME_PREFIX_BYTES)
            .unwrap_or(u32::MAX)
            .to_le_bytes();
        assert!(
            Self::length(length).is_some(),
            "the message exceeds the size limit"
        );
        out[..FRAME_PREFIX_BYTES].copy_from_slice(&length);
        out
    }

    /// The number of bytes that follow `prefix`, or `None` above the limit.
    pub fn length(prefix: [u8; FRAME_PREFIX_BYTES]) -> Option<u64> {
        Some(u32::from_le_bytes(prefix).into()).filter(|length| *length <= Self::BYTES_MAX)
    }

    /// Decodes the bytes after the length.
    pub fn decode(bytes: &[u8]) -> Result<ShardMessage, ShardError> {
        read_all(bytes, |cursor| {
            Ok(match cursor.u8()? {
                1 => ShardMessage::Subscribe(read_option(cursor, read_id)?),
                2 => ShardMessage::Hint(Hint {
                    shard: read_id(cursor)?,
                    node: cursor.node()?,
                    plain_port: cursor.u16()?,
                    tls_port: cursor.u16()?,
                    epoch: cursor.u64()?,
                    primary: cursor.node()?,
                    is_serving: read_flag(cursor)?,
                    record: read_option(cursor, Ownership::read)?.map(Arc::new),
                }),
                3 => ShardMessage::Heartbeat,
                4 => ShardMessage::Start {
                    source: read_id(cursor)?,
                    id: MoveId::read(cursor)?,
                },
                5 => ShardMessage::Keys {
                    time: cursor
                        .time()?
                        .map_err(|_| ShardError::Invalid("a time is out of range"))?,
                    records: cursor.rest().to_vec(),
                },
                6 => ShardMessage::End,
                7 => ShardMessage::Accepted,
                8 => {
                    require(cursor.left() <= TEXT_BYTES_MAX, "a reason is longer than 5 KiB")?;
                    let reason = str::from_utf8(cursor.rest());
                    ShardMessage::Refused(
                        reason
                            .map_err(|_| ShardError::Invalid("a reason is not UTF-8"))?
                            .to_owned(),
                    )
                }
                _ => return Err(ShardError::Invalid("the message type is unknown")),
            })
        })
    }
}
