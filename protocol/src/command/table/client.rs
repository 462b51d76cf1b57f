//! `CLIENT` and its subcommands.

use super::defaults::BASE;
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

const ANYTIME: Flags = Flags::LOADING.with(Flags::STALE);
const EVERY_NODE: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];

pub(super) const CLIENT: CommandSpec = CommandSpec {
    id: CommandId::Client,
    name: "client",
    arity: -2,
    categories: Categories::SLOW,
    summary: "A container for commands about client connections.",
    family: "connection",
    subcommand_at: 1,
    subcommands: &[
        DURABILITY, GETNAME, HELP, ID, INFO, KILL, LIST, PAUSE, SETINFO, SETNAME, UNPAUSE,
    ],
    ..BASE
};

/// Defaults for all subcommands.
const COMMON: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientHelp,
    name: "help",
    full_name: "client|help",
    arity: 2,
    flags: Flags::NOSCRIPT.with(ANYTIME),
    keys: KeySpec::NONE,
    categories: Categories::SLOW.with(Categories::CONNECTION),
    summary: "Lists the subcommands of CLIENT.",
    syntax: "",
    tips: &[],
};

/// Defaults for the administrative subcommands.
const ADMIN_BASE: SubcommandSpec = SubcommandSpec {
    flags: COMMON.flags.with(Flags::ADMIN),
    categories: COMMON
        .categories
        .with(Categories::ADMIN)
        .with(Categories::DANGEROUS),
    ..COMMON
};

const HELP: SubcommandSpec = SubcommandSpec {
    flags: ANYTIME,
    ..COMMON
};

const DURABILITY: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientDurability,
    name: "durability",
    full_name: "client|durability",
    arity: -4,
    summary: "Makes replies wait until replicas have synced the data that they reveal.",
    syntax: "REPLICAS numreplicas [TIMEOUT milliseconds]",
    ..COMMON
};

const GETNAME: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientGetname,
    name: "getname",
    full_name: "client|getname",
    summary: "Returns the name of the connection.",
    ..COMMON
};

const ID: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientId,
    name: "id",
    full_name: "client|id",
    summary: "Returns the connection's id, which is unique within the process.",
    ..COMMON
};

const INFO: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientInfo,
    name: "info",
    full_name: "client|info",
    summary: "Returns the CLIENT LIST entry of this connection.",
    tips: &["nondeterministic_output"],
    ..COMMON
};

const KILL: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientKill,
    name: "kill",
    full_name: "client|kill",
    arity: -3,
    summary: "Closes the connections that match all filters and drops their unsent replies.",
    syntax: "<ip:port | [ID client-id] [TYPE <NORMAL | MASTER | REPLICA | SLAVE | PUBSUB>] [USER username] [ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] [MAXAGE maxage]>",
    ..ADMIN_BASE
};

const LIST: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientList,
    name: "list",
    full_name: "client|list",
    arity: -2,
    summary: "Lists the connections, one per line.",
    syntax: "[TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id [client-id ...]]",
    tips: &["nondeterministic_output"],
    ..ADMIN_BASE
};

const PAUSE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientPause,
    name: "pause",
    full_name: "client|pause",
    arity: -3,
    summary: "Pauses writes for a number of milliseconds.",
    syntax: "timeout WRITE",
    ..ADMIN_BASE
};

const SETINFO: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientSetinfo,
    name: "setinfo",
    full_name: "client|setinfo",
    arity: 4,
    summary: "Sets the name or version of the client library.",
    syntax: "<LIB-NAME libname | LIB-VER libver>",
    tips: EVERY_NODE,
    ..COMMON
};

const SETNAME: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientSetname,
    name: "setname",
    full_name: "client|setname",
    arity: 3,
    summary: "Names the connection.",
    syntax: "connection-name",
    tips: EVERY_NODE,
    ..COMMON
};

const UNPAUSE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientUnpause,
    name: "unpause",
    full_name: "client|unpause",
    summary: "Resumes the commands that CLIENT PAUSE paused.",
    ..ADMIN_BASE
};
