//! `CLUSTER`, `ASKING`, `READONLY` and `READWRITE`. Without `cluster-enabled`, they all return Redis's error.
//!
//! Unsupported subcommands have rows because Redis reports an unknown subcommand or a wrong arity first.

use super::defaults::BASE;
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

const STALE: Flags = Flags::STALE;
const LOADING: Flags = Flags::LOADING.with(Flags::STALE);
const ADMIN_STALE: Flags = Flags::ADMIN.with(Flags::STALE);
const ADMIN_NO_ASYNC: Flags = ADMIN_STALE.with(Flags::NO_ASYNC_LOADING);
const NO_TIPS: &[&str] = &[];
const VARIES: &[&str] = &["nondeterministic_output"];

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
    since: "3.0.0",
    family: "cluster",
    ..BASE
};

pub(super) const CLUSTER: CommandSpec = CommandSpec {
    id: CommandId::Cluster,
    name: "cluster",
    arity: -2,
    categories: Categories::SLOW,
    summary: "A container for the Redis Cluster commands with which clients find the shards.",
    since: "3.0.0",
    family: "cluster",
    complexity: "Depends on the subcommand.",
    subcommand_at: 1,
    subcommands: SUBCOMMANDS,
    ..BASE
};

const SUBCOMMANDS: &[SubcommandSpec] = &[
    sub(
        "addslots",
        "cluster|addslots",
        -3,
        ADMIN_NO_ASYNC,
        "3.0.0",
        "slot [slot ...]",
        NO_TIPS,
    ),
    sub(
        "addslotsrange",
        "cluster|addslotsrange",
        -4,
        ADMIN_NO_ASYNC,
        "7.0.0",
        "start-slot end-slot [start-slot end-slot ...]",
        NO_TIPS,
    ),
    sub(
        "bumpepoch",
        "cluster|bumpepoch",
        2,
        ADMIN_NO_ASYNC,
        "3.0.0",
        "",
        VARIES,
    ),
    sub(
        "count-failure-reports",
        "cluster|count-failure-reports",
        3,
        ADMIN_STALE,
        "3.0.0",
        "node-id",
        VARIES,
    ),
    SubcommandSpec {
        summary: "Counts the keys of one of this shard's slots.",
        ..sub(
            "countkeysinslot",
            "cluster|countkeysinslot",
            3,
            STALE,
            "3.0.0",
            "slot",
            NO_TIPS,
        )
    },
    sub(
        "delslots",
        "cluster|delslots",
        -3,
        ADMIN_NO_ASYNC,
        "3.0.0",
        "slot [slot ...]",
        NO_TIPS,
    ),
    sub(
        "delslotsrange",
        "cluster|delslotsrange",
        -4,
        ADMIN_NO_ASYNC,
        "7.0.0",
        "start-slot end-slot [start-slot end-slot ...]",
        NO_TIPS,
    ),
    sub(
        "failover",
        "cluster|failover",
        -2,
        ADMIN_NO_ASYNC,
        "3.0.0",
        "[FORCE | TAKEOVER]",
        NO_TIPS,
    ),
    sub(
        "flushslots",
        "cluster|flushslots",
        2,
        ADMIN_NO_ASYNC,
        "3.0.0",
        "",
        NO_TIPS,
    ),
    sub(
        "forget",
        "cluster|forget",
        3,
        ADMIN_NO_ASYNC,
        "3.0.0",
        "node-id",
        NO_TIPS,
    ),
    sub(
        "getkeysinslot",
        "cluster|getkeysinslot",
        4,
        STALE,
        "3.0.0",
        "slot count",
        VARIES,
    ),
    SubcommandSpec {
        summary: "Lists the subcommands of CLUSTER.",
        ..sub("help", "cluster|help", 2, LOADING, "5.0.0", "", NO_TIPS)
    },
    SubcommandSpec {
        summary: "Tells whether any shard serves, and counts the slots.",
        ..sub("info", "cluster|info", 2, STALE, "3.0.0", "", VARIES)
    },
    SubcommandSpec {
        summary: "Returns the slot of a key.",
        ..sub("keyslot", "cluster|keyslot", 3, STALE, "3.0.0", "key", NO_TIPS)
    },
    sub("links", "cluster|links", 2, STALE, "7.0.0", "", VARIES),
    sub(
        "meet",
        "cluster|meet",
        -4,
        ADMIN_NO_ASYNC,
        "3.0.0",
        "ip port [cluster-bus-port]",
        NO_TIPS,
    ),
    SubcommandSpec {
        summary: "Returns this node's id.",
        ..sub("myid", "cluster|myid", 2, STALE, "3.0.0", "", NO_TIPS)
    },
    SubcommandSpec {
        summary: "Returns this shard's id.",
        ..sub("myshardid", "cluster|myshardid", 2, STALE, "7.2.0", "", VARIES)
    },
    SubcommandSpec {
        summary: "Lists the nodes of all shards, as text.",
        ..sub("nodes", "cluster|nodes", 2, STALE, "3.0.0", "", VARIES)
    },
    sub(
        "replicas",
        "cluster|replicas",
        3,
        ADMIN_STALE,
        "5.0.0",
        "node-id",
        VARIES,
    ),
    sub(
        "replicate",
        "cluster|replicate",
        3,
        ADMIN_NO_ASYNC,
        "3.0.0",
        "node-id",
        NO_TIPS,
    ),
    sub(
        "reset",
        "cluster|reset",
        -2,
        ADMIN_STALE.with(Flags::NOSCRIPT),
        "3.0.0",
        "[HARD | SOFT]",
        NO_TIPS,
    ),
    sub(
        "saveconfig",
        "cluster|saveconfig",
        2,
        ADMIN_NO_ASYNC,
        "3.0.0",
        "",
        NO_TIPS,
    ),
    sub(
        "set-config-epoch",
        "cluster|set-config-epoch",
        3,
        ADMIN_NO_ASYNC,
        "3.0.0",
        "config-epoch",
        NO_TIPS,
    ),
    sub(
        "setslot",
        "cluster|setslot",
        -4,
        ADMIN_NO_ASYNC,
        "3.0.0",
        "slot <IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE>",
        NO_TIPS,
    ),
    SubcommandSpec {
        summary: "Lists the shards with their slots and nodes.",
        ..sub("shards", "cluster|shards", 2, LOADING, "7.0.0", "", VARIES)
    },
    sub(
        "slaves",
        "cluster|slaves",
        3,
        ADMIN_STALE,
        "3.0.0",
        "node-id",
        VARIES,
    ),
    SubcommandSpec {
        summary: "Lists the slot ranges with their nodes.",
        ..sub("slots", "cluster|slots", 2, LOADING, "3.0.0", "", VARIES)
    },
];

/// Builds a subcommand's row. All share one id, and the server tells them apart by name.
const fn sub(
    name: &'static str,
    full_name: &'static str,
    arity: i16,
    flags: Flags,
    since: &'static str,
    syntax: &'static str,
    tips: &'static [&'static str],
) -> SubcommandSpec {
    SubcommandSpec {
        id: SubcommandId::Cluster,
        name,
        full_name,
        arity,
        flags,
        keys: KeySpec::NONE,
        categories: if flags.contains(Flags::ADMIN) {
            Categories::ADMIN
                .with(Categories::SLOW)
                .with(Categories::DANGEROUS)
        } else {
            Categories::SLOW
        },
        summary: "Returns an error: idemctl manages the shards.",
        since,
        complexity: "O(1)",
        syntax,
        tips,
    }
}
