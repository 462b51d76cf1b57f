//! Values that the rows of all command families share.

use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

/// Defaults for all rows.
pub(super) const BASE: CommandSpec = CommandSpec {
    id: CommandId::Ping,
    name: "",
    arity: 0,
    flags: Flags::NONE,
    keys: KeySpec::NONE,
    categories: Categories::NONE,
    summary: "",
    family: "",
    syntax: "",
    tips: &[],
    joins_group: false,
    subcommand_at: 0,
    subcommands: &[],
};

/// The categories of a command for operators.
pub(super) const ADMIN: Categories = Categories::ADMIN
    .with(Categories::SLOW)
    .with(Categories::DANGEROUS);

/// Defaults for the commands for operators.
pub(super) const ADMIN_BASE: CommandSpec = CommandSpec {
    categories: ADMIN,
    family: "server",
    ..BASE
};

/// Defaults for all subcommands.
pub(super) const SUBCOMMAND: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::CommandHelp,
    full_name: "",
    arity: 2,
    flags: Flags::NONE,
    keys: KeySpec::NONE,
    categories: Categories::SLOW,
    summary: "",
    syntax: "",
    tips: &[],
};

/// Defaults for the subcommands for operators.
pub(super) const ADMIN_SUBCOMMAND: SubcommandSpec = SubcommandSpec {
    categories: ADMIN,
    ..SUBCOMMAND
};

/// The tips of a command that a cluster client sends to every node.
pub(super) const EVERY_NODE: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];

/// The key access flags that `COMMAND` reports.
pub(super) mod access {
    pub(crate) const READ: &[&str] = &["RO", "access"];
    pub(crate) const METADATA: &[&str] = &["RO"];
    pub(crate) const UPDATE: &[&str] = &["RW", "update"];
    pub(crate) const READ_UPDATE: &[&str] = &["RW", "access", "update"];
    pub(crate) const OVERWRITE: &[&str] = &["OW", "update"];
    pub(crate) const OVERWRITE_INSERT: &[&str] = &["OW", "insert"];
    pub(crate) const REMOVE: &[&str] = &["RM", "delete"];
}
