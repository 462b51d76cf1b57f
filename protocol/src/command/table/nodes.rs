//! The commands of an idemd cluster. They are unrelated to Redis Cluster.

use super::defaults::{ADMIN_BASE, ADMIN_SUBCOMMAND, BASE, SUBCOMMAND};
use crate::command::flags::Categories;
use crate::command::spec::{CommandId, CommandSpec, SubcommandId, SubcommandSpec};

pub(super) const FAILOVER: CommandSpec = CommandSpec {
    id: CommandId::Failover,
    name: "failover",
    arity: -1,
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
    full_name: "nodes|help",
    summary: "Lists the subcommands of NODES.",
    ..SUBCOMMAND
};

const NODES_ADD: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::NodesAdd,
    full_name: "nodes|add",
    arity: 3,
    summary: "Adds the empty node at HOST:PORT to the cluster.",
    syntax: "address",
    ..ADMIN_SUBCOMMAND
};

const NODES_REMOVE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::NodesRemove,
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
            full_name: "sentinel|get-master-addr-by-name",
            summary: "Returns the primary's host and port.",
            arity: 3,
            syntax: "name",
            ..SUBCOMMAND
        },
        SubcommandSpec {
            id: SubcommandId::SentinelHelp,
            full_name: "sentinel|help",
            summary: "Lists the subcommands of SENTINEL.",
            ..SUBCOMMAND
        },
        SubcommandSpec {
            id: SubcommandId::SentinelMaster,
            full_name: "sentinel|master",
            summary: "Describes the primary.",
            arity: 3,
            syntax: "name",
            ..SUBCOMMAND
        },
        SubcommandSpec {
            id: SubcommandId::SentinelMasters,
            full_name: "sentinel|masters",
            summary: "Describes the primary once for each known service name.",
            ..SUBCOMMAND
        },
        SubcommandSpec {
            id: SubcommandId::SentinelReplicas,
            full_name: "sentinel|replicas",
            summary: "Describes the data nodes other than the primary.",
            arity: 3,
            syntax: "name",
            ..SUBCOMMAND
        },
        SubcommandSpec {
            id: SubcommandId::SentinelSentinels,
            full_name: "sentinel|sentinels",
            summary: "Describes the other nodes.",
            arity: 3,
            syntax: "name",
            ..SUBCOMMAND
        },
        SubcommandSpec {
            id: SubcommandId::SentinelSlaves,
            full_name: "sentinel|slaves",
            summary: "An older name of SENTINEL REPLICAS.",
            arity: 3,
            syntax: "name",
            ..SUBCOMMAND
        },
    ],
    ..BASE
};
