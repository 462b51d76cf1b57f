//! The commands of an idemd cluster. They are unrelated to Redis Cluster.

use super::defaults::BASE;
use super::replication::ADMIN_BASE;
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

/// A transaction cannot wait for other nodes.
const BLOCKING_ADMIN: Flags = ADMIN_BASE.flags.with(Flags::NO_MULTI);

pub(super) const FAILOVER: CommandSpec = CommandSpec {
    id: CommandId::Failover,
    name: "failover",
    arity: -1,
    flags: BLOCKING_ADMIN,
    summary: "Makes another member the primary of the cluster.",
    syntax: "[TO host port | FORCE]",
    ..ADMIN_BASE
};

pub(super) const NODES: CommandSpec = CommandSpec {
    id: CommandId::Nodes,
    name: "nodes",
    arity: -1,
    summary: "Lists the nodes of the cluster with their states.",
    subcommand_at: 1,
    subcommands: &[NODES_ADD, NODES_HELP, NODES_REMOVE],
    ..ADMIN_BASE
};

const NODES_HELP: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::NodesHelp,
    name: "help",
    full_name: "nodes|help",
    arity: 2,
    flags: Flags::LOADING.with(Flags::STALE),
    keys: KeySpec::NONE,
    categories: Categories::SLOW,
    summary: "Lists the subcommands of NODES.",
    syntax: "",
    tips: &[],
};

const NODES_ADD: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::NodesAdd,
    name: "add",
    full_name: "nodes|add",
    arity: 3,
    flags: BLOCKING_ADMIN,
    categories: ADMIN_BASE.categories,
    summary: "Adds the empty node at HOST:PORT to the cluster.",
    syntax: "address",
    ..NODES_HELP
};

const NODES_REMOVE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::NodesRemove,
    name: "remove",
    full_name: "nodes|remove",
    summary: "Removes a node from the cluster.",
    syntax: "node-id",
    ..NODES_ADD
};

pub(super) const SENTINEL: CommandSpec = CommandSpec {
    id: CommandId::Sentinel,
    name: "sentinel",
    arity: -2,
    categories: Categories::SLOW,
    summary: "A container for the Sentinel commands with which clients find the primary of a cluster.",
    family: "server",
    subcommand_at: 1,
    subcommands: &[
        SubcommandSpec {
            id: SubcommandId::SentinelGetMasterAddrByName,
            name: "get-master-addr-by-name",
            full_name: "sentinel|get-master-addr-by-name",
            summary: "Returns the primary's host and port.",
            arity: 3,
            syntax: "name",
            ..NODES_HELP
        },
        SubcommandSpec {
            id: SubcommandId::SentinelHelp,
            name: "help",
            full_name: "sentinel|help",
            summary: "Lists the subcommands of SENTINEL.",
            ..NODES_HELP
        },
        SubcommandSpec {
            id: SubcommandId::SentinelMaster,
            name: "master",
            full_name: "sentinel|master",
            summary: "Describes the primary.",
            arity: 3,
            syntax: "name",
            ..NODES_HELP
        },
        SubcommandSpec {
            id: SubcommandId::SentinelMasters,
            name: "masters",
            full_name: "sentinel|masters",
            summary: "Describes the primary once for each known service name.",
            ..NODES_HELP
        },
        SubcommandSpec {
            id: SubcommandId::SentinelReplicas,
            name: "replicas",
            full_name: "sentinel|replicas",
            summary: "Describes the data nodes other than the primary.",
            arity: 3,
            syntax: "name",
            ..NODES_HELP
        },
        SubcommandSpec {
            id: SubcommandId::SentinelSentinels,
            name: "sentinels",
            full_name: "sentinel|sentinels",
            summary: "Describes the other nodes.",
            arity: 3,
            syntax: "name",
            ..NODES_HELP
        },
        SubcommandSpec {
            id: SubcommandId::SentinelSlaves,
            name: "slaves",
            full_name: "sentinel|slaves",
            summary: "An older name of SENTINEL REPLICAS.",
            arity: 3,
            syntax: "name",
            ..NODES_HELP
        },
    ],
    ..BASE
};
