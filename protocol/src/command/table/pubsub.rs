//! Subscriptions to the cluster's announcements. Channels are not keys: they have no slot, type or deadline.

use super::defaults::BASE;
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec};

const SLOW: Categories = Categories::PUBSUB.with(Categories::SLOW);

pub(super) const PSUBSCRIBE: CommandSpec = CommandSpec {
    id: CommandId::Psubscribe,
    name: "psubscribe",
    arity: -2,
    flags: Flags::PUBSUB,
    categories: SLOW,
    summary: "Subscribes the connection to all channels whose names match a pattern.",
    family: "pubsub",
    syntax: "pattern [pattern ...]",
    ..BASE
};

pub(super) const PUNSUBSCRIBE: CommandSpec = CommandSpec {
    id: CommandId::Punsubscribe,
    name: "punsubscribe",
    arity: -1,
    flags: Flags::PUBSUB,
    categories: SLOW,
    summary: "Unsubscribes the connection from the given patterns, or from all patterns.",
    family: "pubsub",
    syntax: "[pattern [pattern ...]]",
    ..BASE
};

pub(super) const SUBSCRIBE: CommandSpec = CommandSpec {
    id: CommandId::Subscribe,
    name: "subscribe",
    arity: -2,
    flags: Flags::PUBSUB,
    categories: SLOW,
    summary: "Subscribes the connection to channels.",
    family: "pubsub",
    syntax: "channel [channel ...]",
    ..BASE
};

pub(super) const UNSUBSCRIBE: CommandSpec = CommandSpec {
    id: CommandId::Unsubscribe,
    name: "unsubscribe",
    arity: -1,
    flags: Flags::PUBSUB,
    categories: SLOW,
    summary: "Unsubscribes the connection from the given channels, or from all channels.",
    family: "pubsub",
    syntax: "[channel [channel ...]]",
    ..BASE
};
