//! `SLOWLOG`.

use super::defaults::{ADMIN_SUBCOMMAND, BASE, EVERY_NODE, SUBCOMMAND};
use crate::command::flags::Categories;
use crate::command::spec::{CommandId, CommandSpec, SubcommandId, SubcommandSpec};

pub(super) const SLOWLOG: CommandSpec = CommandSpec {
    id: CommandId::Slowlog,
    name: "slowlog",
    arity: -2,
    categories: Categories::SLOW,
    summary: "A container for slow log commands.",
    family: "server",
    subcommand_at: 1,
    subcommands: &[SLOWLOG_GET, SLOWLOG_HELP, SLOWLOG_LEN, SLOWLOG_RESET],
    ..BASE
};

const SLOWLOG_HELP: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::SlowlogHelp,
    full_name: "slowlog|help",
    summary: "Lists the subcommands of SLOWLOG.",
    ..SUBCOMMAND
};

const SLOWLOG_GET: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::SlowlogGet,
    full_name: "slowlog|get",
    arity: -2,
    summary: "Returns the newest slow commands, ten if no count is given.",
    syntax: "[count]",
    tips: &["request_policy:all_nodes"],
    ..ADMIN_SUBCOMMAND
};

const SLOWLOG_LEN: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::SlowlogLen,
    full_name: "slowlog|len",
    summary: "Returns the number of entries in the slow log.",
    tips: &["request_policy:all_nodes", "response_policy:agg_sum"],
    ..ADMIN_SUBCOMMAND
};

const SLOWLOG_RESET: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::SlowlogReset,
    full_name: "slowlog|reset",
    summary: "Clears the slow log.",
    tips: EVERY_NODE,
    ..ADMIN_SUBCOMMAND
};
