//! `CLUSTER`, `ASKING`, `READONLY` and `READWRITE`. Without `cluster-enabled`, they all return Redis's error.

use super::defaults::BASE;
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

const LOADING: Flags = Flags::LOADING.with(Flags::STALE);

pub(super) const ASKING: CommandSpec = CommandSpec {
    id: CommandId::Asking,
    name: "asking",
    flags: Flags::FAST,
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
    flags: LOADING.with(Flags::FAST),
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

/// Defaults for the subcommands.
const COMMON: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClusterInfo,
    name: "info",
    full_name: "cluster|info",
    arity: 2,
    flags: Flags::STALE,
    keys: KeySpec::NONE,
    categories: Categories::SLOW,
    summary: "Tells whether any shard serves, and counts the slots.",
    syntax: "",
    tips: &["nondeterministic_output"],
};

const SUBCOMMANDS: &[SubcommandSpec] = &[
    SubcommandSpec {
        id: SubcommandId::ClusterCountkeysinslot,
        name: "countkeysinslot",
        full_name: "cluster|countkeysinslot",
        arity: 3,
        summary: "Counts the keys of one of this shard's slots.",
        syntax: "slot",
        tips: &[],
        ..COMMON
    },
    SubcommandSpec {
        id: SubcommandId::ClusterHelp,
        name: "help",
        full_name: "cluster|help",
        flags: LOADING,
        summary: "Lists the subcommands of CLUSTER.",
        tips: &[],
        ..COMMON
    },
    COMMON,
    SubcommandSpec {
        id: SubcommandId::ClusterKeyslot,
        name: "keyslot",
        full_name: "cluster|keyslot",
        arity: 3,
        summary: "Returns the slot of a key.",
        syntax: "key",
        tips: &[],
        ..COMMON
    },
    SubcommandSpec {
        id: SubcommandId::ClusterMyid,
        name: "myid",
        full_name: "cluster|myid",
        summary: "Returns this node's id.",
        tips: &[],
        ..COMMON
    },
    SubcommandSpec {
        id: SubcommandId::ClusterMyshardid,
        name: "myshardid",
        full_name: "cluster|myshardid",
        summary: "Returns this shard's id.",
        ..COMMON
    },
    SubcommandSpec {
        id: SubcommandId::ClusterNodes,
        name: "nodes",
        full_name: "cluster|nodes",
        summary: "Lists the nodes of all shards, as text.",
        ..COMMON
    },
    SubcommandSpec {
        id: SubcommandId::ClusterShards,
        name: "shards",
        full_name: "cluster|shards",
        flags: LOADING,
        summary: "Lists the shards with their slots and nodes.",
        ..COMMON
    },
    SubcommandSpec {
        id: SubcommandId::ClusterSlots,
        name: "slots",
        full_name: "cluster|slots",
        flags: LOADING,
        summary: "Lists the slot ranges with their nodes.",
        ..COMMON
    },
];
