//! The notations of INFO's values.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use idem_protocol::{Address, ClusterId, Epoch, Lsn, NodeId};

pub(super) trait Value: Sized {
    /// `None` if any part of `text` is malformed.
    fn parse(text: &str) -> Option<Self>;
}

macro_rules! by_from_str {
    ($($type:ty),*) => {$(
        impl Value for $type {
            fn parse(text: &str) -> Option<Self> {
                text.parse().ok()
            }
        }
    )*};
}

by_from_str!(u16, u64, usize, i64, String, ClusterId, NodeId);

impl Value for bool {
    fn parse(text: &str) -> Option<bool> {
        match text {
            "0" => Some(false),
            "1" => Some(true),
            _ => None,
        }
    }
}

impl Value for Lsn {
    fn parse(text: &str) -> Option<Lsn> {
        Value::parse(text).map(Lsn::new)
    }
}

impl Value for Epoch {
    fn parse(text: &str) -> Option<Epoch> {
        let (number, nonce) = text.split_once('/')?;
        Some(Epoch {
            number: Value::parse(number)?,
            nonce: u64::from_str_radix(nonce, 16).ok()?,
        })
    }
}

impl<T: Value> Value for Option<T> {
    fn parse(text: &str) -> Option<Option<T>> {
        match text {
            "-1" | "none" => Some(None),
            _ => T::parse(text).map(Some),
        }
    }
}

impl<T: Value> Value for Vec<T> {
    fn parse(text: &str) -> Option<Vec<T>> {
        text.split_terminator(',').map(T::parse).collect()
    }
}

impl<A: Value, B: Value> Value for (A, B) {
    fn parse(text: &str) -> Option<(A, B)> {
        let (left, right) = text.split_once('=')?;
        A::parse(left).zip(B::parse(right))
    }
}

/// The parts of a value such as `keys=1,expires=0`.
pub(super) struct Parts<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Parts<'a> {
    pub(super) fn of(text: &'a str) -> Parts<'a> {
        Parts(text.split(',').filter_map(|part| part.split_once('=')).collect())
    }

    fn get<T: Value>(&self, name: &str) -> Option<T> {
        T::parse(self.0.get(name)?)
    }
}

impl Value for RangeInclusive<Lsn> {
    fn parse(text: &str) -> Option<Self> {
        let parts = Parts::of(text);
        Some(parts.get("first")?..=parts.get("last")?)
    }
}

/// The last promotion, forced failover, restore or repair of a log. Each of these may have dropped records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// The epoch that the log has left.
    pub left_epoch: Epoch,
    /// The primary of that epoch.
    pub left_node: NodeId,
    /// The position at which the log has left it.
    pub lsn: Lsn,
    /// The epoch that begins there.
    pub epoch: Epoch,
}

impl Value for Recovery {
    fn parse(text: &str) -> Option<Recovery> {
        let parts = Parts::of(text);
        Some(Recovery {
            left_epoch: parts.get("left_epoch")?,
            left_node: parts.get("left_node")?,
            lsn: parts.get("lsn")?,
            epoch: parts.get("epoch")?,
        })
    }
}

/// A replica as its primary sees it.
#[derive(Clone, Debug)]
pub struct Replica {
    /// `HOST:PORT`.
    pub address: String,
    /// The replica is receiving a full copy.
    pub is_copying: bool,
    /// The log that the replica has not acknowledged.
    pub lag_bytes: u64,
    /// The time since the replica's last message, in whole seconds.
    pub silent_ms: u64,
}

impl Replica {
    pub(super) fn parse(parts: &Parts<'_>, primary_offset: u64) -> Option<Replica> {
        let (host, port) = (parts.get("ip")?, parts.get("port")?);
        Some(Replica {
            address: Address { host, port }.to_string(),
            is_copying: parts.get::<String>("state")? != "online",
            lag_bytes: primary_offset.saturating_sub(parts.get("offset")?),
            silent_ms: parts.get::<u64>("lag")?.saturating_mul(1000),
        })
    }
}

const OUTCOMES: [&str; 8] = [
    "acquired",
    "replayed",
    "pending",
    "conflict",
    "abandoned",
    "limited",
    "completed",
    "aborted",
];

/// The figures of one entry of `key-prefixes`.
#[derive(Clone, Debug)]
pub struct Prefix {
    /// `*` for the keys without a listed prefix.
    pub name: String,
    /// Includes the forgotten operations.
    pub pending_records: u64,
    /// A part of `pending_records`.
    pub abandoned_records: u64,
    /// The operations that count against the limit.
    pub pending_operations: u64,
    /// The operations whose record may be lost. They count against a second limit of the same size.
    pub forgotten_operations: u64,
    /// 0 without a limit.
    pub pending_limit: u64,
    /// The keys of any kind in memory.
    pub memory_records: u64,
    /// Their size.
    pub memory_bytes: u64,
    /// The log that the prefix has written.
    pub written_bytes: u64,
    /// How often each outcome has occurred.
    pub outcomes: BTreeMap<&'static str, u64>,
}

impl Prefix {
    pub(super) fn parse(parts: &Parts<'_>) -> Option<Prefix> {
        let outcomes = OUTCOMES.map(|outcome| Some((outcome, parts.get(outcome)?)));
        Some(Prefix {
            name: parts.get("name")?,
            pending_records: parts.get("pending_records")?,
            abandoned_records: parts.get("abandoned_records")?,
            pending_operations: parts.get("pending_operations")?,
            forgotten_operations: parts.get("forgotten_operations")?,
            pending_limit: parts.get("pending_limit")?,
            memory_records: parts.get("memory_records")?,
            memory_bytes: parts.get("memory_bytes")?,
            written_bytes: parts.get("written_bytes")?,
            outcomes: outcomes.into_iter().collect::<Option<_>>()?,
        })
    }
}
