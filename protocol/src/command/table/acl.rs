//! `ACL`.

use super::defaults::BASE;
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

const EVERY_NODE: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];

pub(super) const ACL: CommandSpec = CommandSpec {
    id: CommandId::Acl,
    name: "acl",
    arity: -2,
    categories: Categories::SLOW,
    summary: "A container for the commands that manage users.",
    family: "server",
    subcommand_at: 1,
    subcommands: &[
        CAT, DELUSER, DRYRUN, GETUSER, HELP, LIST, LOAD, LOG, SAVE, SETUSER, USERS, WHOAMI,
    ],
    ..BASE
};

const HELP: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclHelp,
    name: "help",
    full_name: "acl|help",
    arity: 2,
    flags: Flags::LOADING.with(Flags::STALE),
    keys: KeySpec::NONE,
    categories: Categories::SLOW,
    summary: "Lists the subcommands of ACL.",
    syntax: "",
    tips: &[],
};

const COMMON: SubcommandSpec = SubcommandSpec {
    flags: HELP.flags.with(Flags::NOSCRIPT),
    ..HELP
};

const ADMIN_BASE: SubcommandSpec = SubcommandSpec {
    flags: COMMON.flags.with(Flags::ADMIN),
    categories: Categories::ADMIN
        .with(Categories::SLOW)
        .with(Categories::DANGEROUS),
    ..COMMON
};

const CAT: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclCat,
    name: "cat",
    full_name: "acl|cat",
    arity: -2,
    summary: "Lists the categories, or the commands of one category.",
    syntax: "[category]",
    ..COMMON
};

const DELUSER: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclDeluser,
    name: "deluser",
    full_name: "acl|deluser",
    arity: -3,
    summary: "Deletes users and closes their connections.",
    syntax: "username [username ...]",
    tips: EVERY_NODE,
    ..ADMIN_BASE
};

const DRYRUN: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclDryrun,
    name: "dryrun",
    full_name: "acl|dryrun",
    arity: -4,
    summary: "Checks whether a user may run a command, without running it.",
    syntax: "username command [arg [arg ...]]",
    ..ADMIN_BASE
};

const GETUSER: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclGetuser,
    name: "getuser",
    full_name: "acl|getuser",
    arity: 3,
    summary: "Returns the rules of a user.",
    syntax: "username",
    ..ADMIN_BASE
};

const LIST: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclList,
    name: "list",
    full_name: "acl|list",
    summary: "Lists all users in the format of the users file.",
    ..ADMIN_BASE
};

const LOAD: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclLoad,
    name: "load",
    full_name: "acl|load",
    summary: "Replaces all users with those of the users file.",
    ..ADMIN_BASE
};

const LOG: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclLog,
    name: "log",
    full_name: "acl|log",
    arity: -2,
    summary: "Lists recent failed logins and denied commands.",
    syntax: "[count | RESET]",
    ..ADMIN_BASE
};

const SAVE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclSave,
    name: "save",
    full_name: "acl|save",
    summary: "Writes all users to the users file.",
    tips: EVERY_NODE,
    ..ADMIN_BASE
};

const SETUSER: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclSetuser,
    name: "setuser",
    full_name: "acl|setuser",
    arity: -3,
    summary: "Creates or changes a user.",
    syntax: "username [rule [rule ...]]",
    tips: EVERY_NODE,
    ..ADMIN_BASE
};

const USERS: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclUsers,
    name: "users",
    full_name: "acl|users",
    summary: "Lists the names of all users.",
    ..ADMIN_BASE
};

const WHOAMI: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclWhoami,
    name: "whoami",
    full_name: "acl|whoami",
    summary: "Returns the user of the connection.",
    ..COMMON
};
