//! Pub/Sub commands. Channels are not keys: they have no slot, type or deadline.
//!
//! Sharded channels (`SSUBSCRIBE`, `SPUBLISH`) belong to Redis Cluster and are not supported.

use super::defaults::BASE;
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

const SUBSCRIPTION: Flags = Flags::PUBSUB
    .with(Flags::NOSCRIPT)
    .with(Flags::LOADING)
    .with(Flags::STALE);
const COMMON: Flags = Flags::PUBSUB.with(Flags::LOADING).with(Flags::STALE);
const SLOW: Categories = Categories::PUBSUB.with(Categories::SLOW);

pub(super) const PSUBSCRIBE: CommandSpec = CommandSpec {
    id: CommandId::Psubscribe,
    name: "psubscribe",
    arity: -2,
    flags: SUBSCRIPTION,
    categories: SLOW,
    summary: "Subscribes the connection to all channels whose names match a pattern.",
    family: "pubsub",
    syntax: "pattern [pattern ...]",
    ..BASE
};

pub(super) const PUBLISH: CommandSpec = CommandSpec {
    id: CommandId::Publish,
    name: "publish",
    arity: 3,
    flags: COMMON.with(Flags::FAST),
    categories: Categories::PUBSUB.with(Categories::FAST),
    summary: "Sends a message to a channel and returns the number of receivers.",
    family: "pubsub",
    syntax: "channel message",
    ..BASE
};

pub(super) const PUBSUB: CommandSpec = CommandSpec {
    id: CommandId::Pubsub,
    name: "pubsub",
    arity: -2,
    categories: Categories::SLOW,
    summary: "A container for commands that inspect subscriptions.",
    family: "pubsub",
    subcommand_at: 1,
    subcommands: &[PUBSUB_CHANNELS, PUBSUB_HELP, PUBSUB_NUMPAT, PUBSUB_NUMSUB],
    ..BASE
};

/// Defaults for the PUBSUB subcommands.
const PUBSUB_BASE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::PubsubHelp,
    name: "help",
    full_name: "pubsub|help",
    arity: 2,
    flags: COMMON,
    keys: KeySpec::NONE,
    categories: SLOW,
    summary: "Lists the subcommands of PUBSUB.",
    syntax: "",
    tips: &[],
};

const PUBSUB_CHANNELS: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::PubsubChannels,
    name: "channels",
    full_name: "pubsub|channels",
    arity: -2,
    summary: "Returns the channels with at least one subscriber, optionally filtered by a pattern.",
    syntax: "[pattern]",
    ..PUBSUB_BASE
};

const PUBSUB_HELP: SubcommandSpec = SubcommandSpec {
    flags: Flags::LOADING.with(Flags::STALE),
    categories: Categories::SLOW,
    ..PUBSUB_BASE
};

const PUBSUB_NUMPAT: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::PubsubNumpat,
    name: "numpat",
    full_name: "pubsub|numpat",
    summary: "Returns how many different patterns are subscribed to.",
    ..PUBSUB_BASE
};

const PUBSUB_NUMSUB: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::PubsubNumsub,
    name: "numsub",
    full_name: "pubsub|numsub",
    arity: -2,
    summary: "Returns the number of subscribers of each channel, excluding pattern subscribers.",
    syntax: "[channel [channel ...]]",
    ..PUBSUB_BASE
};

pub(super) const PUNSUBSCRIBE: CommandSpec = CommandSpec {
    id: CommandId::Punsubscribe,
    name: "punsubscribe",
    arity: -1,
    flags: SUBSCRIPTION,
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
    flags: SUBSCRIPTION,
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
    flags: SUBSCRIPTION,
    categories: SLOW,
    summary: "Unsubscribes the connection from the given channels, or from all channels.",
    family: "pubsub",
    syntax: "[channel [channel ...]]",
    ..BASE
};
