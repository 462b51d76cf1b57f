//! The links between shards. They use the peer port, and perform the effects of [`idem_shard::Shard`].
//!
//! Every node subscribes to every data node, so it needs no primary to find the next primary. Subscriptions run on the peer
//! port's thread. The link of a move runs on the command thread, because each of its messages needs the keyspace.

mod hints;
mod link;

pub(crate) use self::hints::{Publisher, Subscriptions};
pub(crate) use self::link::{Connector, Link};
