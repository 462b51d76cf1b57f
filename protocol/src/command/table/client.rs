//! `CLIENT` and its subcommands.

use super::defaults::{ADMIN, BASE, EVERY_NODE, SUBCOMMAND};
use crate::command::flags::Categories;
use crate::command::spec::{CommandId, CommandSpec, SubcommandId, SubcommandSpec};

pub(super) const CLIENT: CommandSpec = CommandSpec {
    id: CommandId::Client,
    name: "client",
    arity: -2,
    categories: Categories::SLOW,
    summary: "A container for commands about client connections.",
    family: "connection",
    subcommand_at: 1,
    subcommands: &[
        GETNAME, HELP, ID, INFO, KILL, LIST, PAUSE, SETINFO, SETNAME, UNPAUSE,
    ],
    ..BASE
};

/// Defaults for all subcommands.
const COMMON: SubcommandSpec = SubcommandSpec {
    categories: Categories::SLOW.with(Categories::CONNECTION),
    ..SUBCOMMAND
};

/// Defaults for the administrative subcommands.
const ADMIN_COMMON: SubcommandSpec = SubcommandSpec {
    categories: ADMIN.with(Categories::CONNECTION),
    ..COMMON
};

const GETNAME: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientGetname,
    full_name: "client|getname",
    summary: "Returns the name of the connection.",
    ..COMMON
};

const HELP: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientHelp,
    full_name: "client|help",
    summary: "Lists the subcommands of CLIENT.",
    ..COMMON
};

const ID: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientId,
    full_name: "client|id",
    summary: "Returns the connection's id, which is unique within the process.",
    ..COMMON
};

const INFO: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientInfo,
    full_name: "client|info",
    summary: "Returns the CLIENT LIST entry of this connection.",
    ..COMMON
};

const KILL: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientKill,
    full_name: "client|kill",
    arity: -3,
    summary: "Closes the connections that match all filters and drops their unsent replies.",
    syntax: "<ip:port | [ID client-id] [TYPE <NORMAL | MASTER | REPLICA | SLAVE | PUBSUB>] [USER username] [ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] [MAXAGE maxage]>",
    ..ADMIN_COMMON
};

const LIST: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientList,
    full_name: "client|list",
    arity: -2,
    summary: "Lists the connections, one per line.",
    syntax: "[TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id [client-id ...]]",
    ..ADMIN_COMMON
};

const PAUSE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientPause,
    full_name: "client|pause",
    arity: -3,
    summary: "Pauses writes for a number of milliseconds.",
    syntax: "timeout WRITE",
    ..ADMIN_COMMON
};

const SETINFO: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientSetinfo,
    full_name: "client|setinfo",
    arity: 4,
    summary: "Sets the name or version of the client library.",
    syntax: "<LIB-NAME libname | LIB-VER libver>",
    tips: EVERY_NODE,
    ..COMMON
};

const SETNAME: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientSetname,
    full_name: "client|setname",
    arity: 3,
    summary: "Names the connection.",
    syntax: "connection-name",
    tips: EVERY_NODE,
    ..COMMON
};

const UNPAUSE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ClientUnpause,
    full_name: "client|unpause",
    summary: "Resumes the commands that CLIENT PAUSE paused.",
    ..ADMIN_COMMON
};
