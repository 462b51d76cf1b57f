//! `SHARDS`: the commands behind `idemctl shards`.

use super::replication::ADMIN_BASE;
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

pub(super) const SHARDS: CommandSpec = CommandSpec {
    id: CommandId::Shards,
    name: "shards",
    arity: -2,
    summary: "A container for the commands with which idemctl manages shards.",
    subcommand_at: 1,
    subcommands: &[
        SubcommandSpec {
            id: SubcommandId::ShardsAdopt,
            name: "adopt",
            full_name: "shards|adopt",
            summary: "Gives this shard the slots of a replaced shard.",
            syntax: "shard-id",
            ..CREATE
        },
        CREATE,
        HELP,
        SubcommandSpec {
            id: SubcommandId::ShardsMerge,
            name: "merge",
            full_name: "shards|merge",
            summary: "Adds, removes or replaces shards. Gives no shard a slot.",
            ..CREATE
        },
        SubcommandSpec {
            id: SubcommandId::ShardsMove,
            name: "move",
            full_name: "shards|move",
            arity: 4,
            summary: "Begins to move slots, such as 0-99,200, to another shard.",
            syntax: "shard-id slots",
            ..CREATE
        },
        SubcommandSpec {
            id: SubcommandId::ShardsState,
            name: "state",
            full_name: "shards|state",
            summary: "Returns this node's ownership record, and the progress of its move.",
            flags: Flags::STALE,
            ..HELP
        },
    ],
    ..ADMIN_BASE
};

const HELP: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ShardsHelp,
    name: "help",
    full_name: "shards|help",
    arity: 2,
    flags: Flags::LOADING.with(Flags::STALE),
    keys: KeySpec::NONE,
    categories: Categories::SLOW,
    summary: "Lists the subcommands of SHARDS.",
    syntax: "",
    tips: &[],
};

const CREATE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ShardsCreate,
    name: "create",
    full_name: "shards|create",
    arity: 3,
    // A transaction cannot wait for a commit.
    flags: ADMIN_BASE.flags.with(Flags::NO_MULTI),
    categories: ADMIN_BASE.categories,
    summary: "Gives a new shard its slots in a new deployment.",
    syntax: "layout",
    ..HELP
};
