//! Encodes and decodes link messages.

use super::message::{Hello, HelloEpoch, LinkKind, Message};
use crate::cursor::{
    Cursor, Short, TEXT_BYTES_MAX, put_ancestors, put_epoch, put_string, read_ancestors, u32_at,
};
use crate::results::FileId;
use crate::{ANCESTORS_MAX, ClusterId};
use std::ops::RangeInclusive;

/// The maximum payload of one [`Message::LogData`].
pub const LOG_DATA_BYTES_MAX: usize = 1 << 20;
/// The maximum size of any message's type and body.
pub const MESSAGE_BYTES_MAX: usize = LOG_DATA_BYTES_MAX + 64;

/// The maximum epochs in a [`Hello`]. A log remembers no more.
pub const HISTORY_MAX: usize = 1024;

/// An invalid link message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplError {
    /// The length is 0, over the limit, or impossible for the type.
    #[error("invalid message length {0}")]
    Length(u32),
    /// This version does not know the type.
    #[error("unknown message type {0}")]
    Type(u8),
    /// The body does not match the layout of its type.
    #[error("malformed message of type {0}")]
    Body(u8),
}

/// Appends a message. Truncates each text to [`TEXT_BYTES_MAX`].
///
/// # Panics
/// If the message exceeds [`MESSAGE_BYTES_MAX`], or its log data exceeds [`LOG_DATA_BYTES_MAX`].
pub fn encode(message: &Message<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    put_type_and_body(out, message);
    let length = out.len() - start - 4;
    assert!(length <= MESSAGE_BYTES_MAX, "link message exceeds the size limit");
    let length = u32::try_from(length).expect("the limit fits 32 bits");
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
}

fn put_type_and_body(out: &mut Vec<u8>, message: &Message<'_>) {
    match message {
        Message::Hello(hello) => {
            out.push(1);
            put_hello(out, hello);
        }
        Message::Continue { lsn } => {
            out.push(2);
            put_u64s(out, &[lsn.get()]);
        }
        Message::FullResync { reason } => {
            out.push(3);
            put_text(out, reason);
        }
        Message::Snapshot { size, start } => {
            out.push(4);
            put_u64s(out, &[*size, start.get()]);
        }
        Message::Refuse {
            code,
            text,
            primary_address,
        } => {
            out.extend_from_slice(&[5, *code]);
            put_text(out, text);
            put_text(out, primary_address);
        }
        Message::LogData { epoch, first, bytes } => {
            assert!(bytes.len() <= LOG_DATA_BYTES_MAX, "log data exceeds 1 MiB");
            out.push(6);
            put_epoch(out, *epoch);
            put_u64s(out, &[first.get()]);
            out.extend_from_slice(bytes);
        }
        Message::Heartbeat {
            epoch,
            read_index,
            time,
            sent,
        } => {
            out.push(7);
            put_epoch(out, *epoch);
            put_u64s(out, &[*read_index, time.get(), sent.get()]);
        }
        Message::Ack {
            epoch,
            read_index,
            received,
            durable,
            applied,
        } => {
            out.push(8);
            put_epoch(out, *epoch);
            put_u64s(out, &[*read_index, received.get(), durable.get(), applied.get()]);
        }
        Message::Cluster(bytes) => {
            out.push(9);
            out.extend_from_slice(bytes);
        }
        Message::WantFile(id) => {
            out.push(10);
            id.inspect(|id| id.put(out));
        }
        Message::ResultFile { id, size } => {
            out.push(11);
            id.put(out);
            put_u64s(out, &[*size]);
        }
        Message::LacksSpace(lacks_space) => out.extend_from_slice(&[12, u8::from(*lacks_space)]),
        Message::Counted(is_counted) => out.extend_from_slice(&[13, u8::from(*is_counted)]),
    }
}

fn put_hello(out: &mut Vec<u8>, hello: &Hello) {
    out.extend_from_slice(&hello.node.0);
    out.extend_from_slice(&hello.cluster.0);
    put_text(out, &hello.address);
    out.push(hello.kind as u8);
    out.extend_from_slice(&hello.format.to_le_bytes());
    let count = u32::try_from(hello.history.len()).expect("a history has fewer than 2^32 epochs");
    out.extend_from_slice(&count.to_le_bytes());
    for entry in &hello.history {
        put_epoch(out, entry.epoch);
        put_u64s(out, &[entry.first_lsn.get()]);
        out.push(entry.is_recovery.into());
    }
    put_u64s(out, &[hello.durable.get()]);
    out.extend_from_slice(&hello.durable_crc.to_le_bytes());
    put_ancestors(out, &hello.ancestors);
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_string(out, &text.as_bytes()[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
}

fn put_u64s(out: &mut Vec<u8>, values: &[u64]) {
    out.extend(values.iter().flat_map(|value| value.to_le_bytes()));
}

/// The valid body sizes of a type in bytes, or `None` for an unknown type.
fn body_sizes(kind: u8) -> Option<RangeInclusive<usize>> {
    const BODY_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 1;
    Some(match kind {
        1 => 61..=61 + TEXT_BYTES_MAX + 25 * HISTORY_MAX + 16 * ANCESTORS_MAX,
        2 => 8..=8,
        3 => 4..=4 + TEXT_BYTES_MAX,
        4 => 16..=16,
        5 => 9..=9 + 2 * TEXT_BYTES_MAX,
        6 => 24..=24 + LOG_DATA_BYTES_MAX,
        7 => 40..=40,
        8 => 48..=48,
        9 => 0..=BODY_BYTES_MAX,
        10 => 0..=17,
        11 => 25..=25,
        12 | 13 => 1..=1,
        _ => return None,
    })
}

/// Decodes the first message of `bytes` and returns it with its encoded size, or `None` if it is incomplete.
///
/// The first five bytes are enough to reject an invalid length or type.
pub fn decode(bytes: &[u8]) -> Result<Option<(Message<'_>, usize)>, ReplError> {
    if bytes.len() < 4 {
        return Ok(None);
    }
    let declared = u32_at(bytes, 0);
    let length = usize::try_from(declared).map_err(|_| ReplError::Length(declared))?;
    if length == 0 || length > MESSAGE_BYTES_MAX {
        return Err(ReplError::Length(declared));
    }
    let Some(&kind) = bytes.get(4) else {
        return Ok(None);
    };
    let sizes = body_sizes(kind).ok_or(ReplError::Type(kind))?;
    if !sizes.contains(&(length - 1)) {
        return Err(ReplError::Length(declared));
    }
    let Some(body) = bytes.get(5..4 + length) else {
        return Ok(None);
    };
    let mut cursor = Cursor::new(body);
    let message = read_body(kind, &mut cursor).map_err(|_| ReplError::Body(kind))?;
    if !cursor.is_at_end() {
        return Err(ReplError::Body(kind));
    }
    Ok(Some((message, 4 + length)))
}

struct Malformed;

impl From<Short> for Malformed {
    fn from(_: Short) -> Self {
        Malformed
    }
}

fn read_body<'a>(kind: u8, cursor: &mut Cursor<'a>) -> Result<Message<'a>, Malformed> {
    Ok(match kind {
        1 => Message::Hello(read_hello(cursor)?),
        2 => Message::Continue { lsn: cursor.lsn()? },
        3 => Message::FullResync {
            reason: read_text(cursor)?,
        },
        4 => Message::Snapshot {
            size: cursor.u64()?,
            start: cursor.lsn()?,
        },
        5 => Message::Refuse {
            code: cursor.u8()?,
            text: read_text(cursor)?,
            primary_address: read_text(cursor)?,
        },
        6 => Message::LogData {
            epoch: cursor.epoch()?,
            first: cursor.lsn()?,
            bytes: cursor.rest(),
        },
        7 => Message::Heartbeat {
            epoch: cursor.epoch()?,
            read_index: cursor.u64()?,
            time: cursor.time()?.map_err(|_| Malformed)?,
            sent: cursor.lsn()?,
        },
        8 => Message::Ack {
            epoch: cursor.epoch()?,
            read_index: cursor.u64()?,
            received: cursor.lsn()?,
            durable: cursor.lsn()?,
            applied: cursor.lsn()?,
        },
        9 => Message::Cluster(cursor.rest()),
        10 if cursor.is_at_end() => Message::WantFile(None),
        10 => Message::WantFile(Some(FileId::read(cursor)?)),
        11 => Message::ResultFile {
            id: FileId::read(cursor)?,
            size: cursor.u64()?,
        },
        12 => Message::LacksSpace(read_flag(cursor)?),
        13 => Message::Counted(read_flag(cursor)?),
        _ => return Err(Malformed),
    })
}

fn read_hello(cursor: &mut Cursor<'_>) -> Result<Hello, Malformed> {
    Ok(Hello {
        node: cursor.node()?,
        cluster: ClusterId(cursor.array()?),
        address: read_text(cursor)?,
        kind: match cursor.u8()? {
            0 => LinkKind::Replica,
            1 => LinkKind::Observer,
            2 => LinkKind::Voter,
            3 => LinkKind::Repair,
            4 => LinkKind::Shard,
            5 => LinkKind::AheadReplica,
            _ => return Err(Malformed),
        },
        format: cursor.u32()?,
        history: read_history(cursor)?,
        durable: cursor.lsn()?,
        durable_crc: cursor.u32()?,
        ancestors: match read_ancestors(cursor)? {
            ancestors if ancestors.len() <= ANCESTORS_MAX => ancestors,
            _ => return Err(Malformed),
        },
    })
}

fn read_history(cursor: &mut Cursor<'_>) -> Result<Vec<HelloEpoch>, Malformed> {
    let count = cursor.u32()?;
    if count as usize > HISTORY_MAX {
        return Err(Malformed);
    }
    let mut history = Vec::new();
    for _ in 0..count {
        history.push(HelloEpoch {
            epoch: cursor.epoch()?,
            first_lsn: cursor.lsn()?,
            is_recovery: read_flag(cursor)?,
        });
    }
    Ok(history)
}

fn read_flag(cursor: &mut Cursor<'_>) -> Result<bool, Malformed> {
    match cursor.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Malformed),
    }
}

fn read_text(cursor: &mut Cursor<'_>) -> Result<String, Malformed> {
    let bytes = cursor.string()?;
    if bytes.len() > TEXT_BYTES_MAX {
        return Err(Malformed);
    }
    std::str::from_utf8(bytes)
        .map(str::to_owned)
        .map_err(|_| Malformed)
}
