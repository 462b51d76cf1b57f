//! `ACL`.

use super::defaults::{ADMIN_SUBCOMMAND, BASE, EVERY_NODE, SUBCOMMAND};
use crate::command::flags::Categories;
use crate::command::spec::{CommandId, CommandSpec, SubcommandId, SubcommandSpec};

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
    full_name: "acl|help",
    summary: "Lists the subcommands of ACL.",
    ..SUBCOMMAND
};

const CAT: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclCat,
    full_name: "acl|cat",
    arity: -2,
    summary: "Lists the categories, or the commands of one category.",
    syntax: "[category]",
    ..SUBCOMMAND
};

const DELUSER: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclDeluser,
    full_name: "acl|deluser",
    arity: -3,
    summary: "Deletes users and closes their connections.",
    syntax: "username [username ...]",
    tips: EVERY_NODE,
    ..ADMIN_SUBCOMMAND
};

const DRYRUN: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclDryrun,
    full_name: "acl|dryrun",
    arity: -4,
    summary: "Checks whether a user may run a command, without running it.",
    syntax: "username command [arg [arg ...]]",
    ..ADMIN_SUBCOMMAND
};

const GETUSER: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclGetuser,
    full_name: "acl|getuser",
    arity: 3,
    summary: "Returns the rules of a user.",
    syntax: "username",
    ..ADMIN_SUBCOMMAND
};

const LIST: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclList,
    full_name: "acl|list",
    summary: "Lists all users in the format of the users file.",
    ..ADMIN_SUBCOMMAND
};

const LOAD: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclLoad,
    full_name: "acl|load",
    summary: "Replaces all users with those of the users file.",
    ..ADMIN_SUBCOMMAND
};

const LOG: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclLog,
    full_name: "acl|log",
    arity: -2,
    summary: "Lists recent failed logins and denied commands.",
    syntax: "[count | RESET]",
    ..ADMIN_SUBCOMMAND
};

const SAVE: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclSave,
    full_name: "acl|save",
    summary: "Writes all users to the users file.",
    tips: EVERY_NODE,
    ..ADMIN_SUBCOMMAND
};

const SETUSER: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclSetuser,
    full_name: "acl|setuser",
    arity: -3,
    summary: "Creates or changes a user.",
    syntax: "username [rule [rule ...]]",
    tips: EVERY_NODE,
    ..ADMIN_SUBCOMMAND
};

const USERS: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclUsers,
    full_name: "acl|users",
    summary: "Lists the names of all users.",
    ..ADMIN_SUBCOMMAND
};

const WHOAMI: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::AclWhoami,
    full_name: "acl|whoami",
    summary: "Returns the user of the connection.",
    ..SUBCOMMAND
};
