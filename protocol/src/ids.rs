//! Identifiers of nodes, clusters and epochs.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Identifies a data directory: 16 random bytes that never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub [u8; 16]);

/// Identifies a log: 16 random bytes, shared by a primary and its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub [u8; 16]);

/// Identifies the nodes that share one set of keys: the cluster id, or for shards that of the first shard.
pub type DeploymentId = ClusterId;

/// The term of one primary. A higher number is newer. The nonce distinguishes two primaries that independently chose
/// the same number. `(0, 0)` means no epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch {
    /// Counts up from 1.
    pub number: u64,
    /// Chosen at random when the epoch starts.
    pub nonce: u64,
}

/// One entry of the epoch history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HistoryEntry {
    /// The epoch.
    pub epoch: Epoch,
    /// The primary that started the epoch.
    pub node: NodeId,
    /// The lsn of its EpochStart record.
    pub first_lsn: crate::Lsn,
    /// An operator has begun the epoch with a restore, a repair, a promotion or a forced failover. Such an epoch may
    /// drop records of the previous one on purpose. Any other epoch that does so has begun on an old copy of the log.
    pub is_recovery: bool,
}

/// A log remembers this many [ancestors](crate::control::Control::ancestors).
pub const ANCESTORS_MAX: usize = 256;

/// An id is written as 32 hexadecimal digits, also in the JSON of the Raft file.
macro_rules! hexadecimal {
    ($id:ident) => {
        impl fmt::Display for $id {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", u128::from_be_bytes(self.0))
            }
        }

        impl FromStr for $id {
            type Err = &'static str;

            fn from_str(text: &str) -> Result<$id, Self::Err> {
                parse_hex(text).map($id)
            }
        }

        impl Serialize for $id {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $id {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<$id, D::Error> {
                let text = String::deserialize(deserializer)?;
                text.parse().map_err(de::Error::custom)
            }
        }
    };
}

hexadecimal!(NodeId);
hexadecimal!(ClusterId);

fn parse_hex(text: &str) -> Result<[u8; 16], &'static str> {
    let id = u128::from_str_radix(text, 16)
        .ok()
        .filter(|_| text.len() == 32 && !text.starts_with('+'));
    id.map(u128::to_be_bytes).ok_or("an id has 32 hexadecimal digits")
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:016x}", self.number, self.nonce)
    }
}
