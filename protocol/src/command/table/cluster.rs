//! `CLUSTER`, `ASKING`, `READONLY` and `READWRITE`. Without `shard`, they all return Redis's error.

use super::defaults::{BASE, SUBCOMMAND};
use crate::command::flags::Categories;
use crate::command::spec::{CommandId, CommandSpec, SubcommandId, SubcommandSpec};

pub(super) const ASKING: CommandSpec = CommandSpec {
    id: CommandId::Asking,
    name: "asking",
    summary: "Has no effect, because no shard sends ASK.",
    ..CONNECTION_BASE
};

pub(super) const READONLY: CommandSpec = CommandSpec {
    id: CommandId::Readonly,
    name: "readonly",
    summary: "Lets the replica of a shard answer this connection's reads.",
    ..CONNECTION_BASE
};

pub(super) const READWRITE: CommandSpec = CommandSpec {
    id: CommandId::Readwrite,
    name: "readwrite",
    summary: "Ends READONLY.",
    ..CONNECTION_BASE
};

/// Defaults for ASKING, READONLY and READWRITE.
const CONNECTION_BASE: CommandSpec = CommandSpec {
    arity: 1,
    categories: Categories::FAST.with(Categories::CONNECTION),
    family: "cluster",
    ..BASE
};

pub(super) const CLUSTER: CommandSpec = CommandSpec {
    id: CommandId::Cluster,
    name: "cluster",
    arity: -2,
    categories: Categories::SLOW,
    summary: "A container for the Redis Cluster commands with which clients find the shards.",
    family: "cluster",
    subcommand_at: 1,
    subcommands: SUBCOMMANDS,
    ..BASE
};

const SUBCOMMANDS: &[SubcommandSpec] = &[
    SubcommandSpec {
        id: SubcommandId::ClusterCountkeysinslot,
        full_name: "cluster|countkeysinslot",
        arity: 3,
        summary: "Counts the keys of one of this shard's slots.",
        syntax: "slot",
        ..SUBCOMMAND
    },
    SubcommandSpec {
        id: SubcommandId::ClusterHelp,
        full_name: "cluster|help",
        summary: "Lists the subcommands of CLUSTER.",
        ..SUBCOMMAND
    },
    SubcommandSpec {
        id: SubcommandId::ClusterInfo,
        full_name: "cluster|info",
        summary: "Tells whether any shard serves, and counts the slots.",
        ..SUBCOMMAND
    },
    SubcommandSpec {
        id: SubcommandId::ClusterKeyslot,
        full_name: "cluster|keyslot",
        arity: 3,
        summary: "Returns the slot of a key.",
        syntax: "key",
        ..SUBCOMMAND
    },
    SubcommandSpec {
        id: SubcommandId::ClusterMyid,
        full_name: "cluster|myid",
        summary: "Returns this node's id.",
        ..SUBCOMMAND
    },
    SubcommandSpec {
        id: SubcommandId::ClusterMyshardid,
        full_name: "cluster|myshardid",
        summary: "Returns this shard's id.",
        ..SUBCOMMAND
    },
    SubcommandSpec {
        id: SubcommandId::ClusterNodes,
        full_name: "cluster|nodes",
        summary: "Lists the nodes of all shards, as text.",
        ..SUBCOMMAND
    },
    SubcommandSpec {
        id: SubcommandId::ClusterShards,
        full_name: "cluster|shards",
        summary: "Lists the shards with their slots and nodes.",
        ..SUBCOMMAND
    },
    SubcommandSpec {
        id: SubcommandId::ClusterSlots,
        full_name: "cluster|slots",
        summary: "Lists the slot ranges with their nodes.",
        ..SUBCOMMAND
    },
];
