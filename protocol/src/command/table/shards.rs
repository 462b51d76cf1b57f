//! `SHARDS`: the commands behind `idemctl shards`.

use super::defaults::{ADMIN_BASE, ADMIN_SUBCOMMAND, SUBCOMMAND};
use crate::command::spec::{CommandId, CommandSpec, SubcommandId, SubcommandSpec};

pub(super) const SHARDS: CommandSpec = CommandSpec {
    id: CommandId::Shards,
    name: "shards",
    arity: -2,
    summary: "A container for the commands with which idemctl manages shards.",
    subcommand_at: 1,
    subcommands: &[
        SubcommandSpec {
            id: SubcommandId::ShardsAdopt,
            full_name: "shards|adopt",
            summary: "Gives this shard the slots of a replaced shard.",
            syntax: "shard-id",
            ..CREATE
        },
        CREATE,
        HELP,
        SubcommandSpec {
            id: SubcommandId::ShardsMerge,
            full_name: "shards|merge",
            summary: "Adds, removes or replaces shards. Gives no shard a slot.",
            ..CREATE
        },
        SubcommandSpec {
            id: SubcommandId::ShardsMove,
            full_name: "shards|move",
            arity: 4,
            summary: "Begins to move slots, such as 0-99,200, to another shard.",
            syntax: "shard-id slots",
            ..CREATE
        },
        SubcommandSpec {
            id: SubcommandId::ShardsState,
            full_name: "shards|state",
            summary: "Returns this node's ownership record, and the progress of its move.",
            ..SUBCOMMAND
        },
    ],
    ..ADMIN_BASE
};

const HELP: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ShardsHelp,
    full_name: "shards|help",
    summary: "Lists the subcommands of SHARDS.",
    ..SUBCOMMAND
};

const CREATE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ShardsCreate,
    full_name: "shards|create",
    arity: 3,
    summary: "Gives a new shard its slots in a new deployment.",
    syntax: "layout",
    ..ADMIN_SUBCOMMAND
};
