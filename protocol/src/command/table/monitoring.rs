//! `SLOWLOG`.

use super::defaults::BASE;
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

const ANYTIME: Flags = Flags::LOADING.with(Flags::STALE);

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
    name: "help",
    full_name: "slowlog|help",
    arity: 2,
    flags: ANYTIME,
    keys: KeySpec::NONE,
    categories: Categories::SLOW,
    summary: "Lists the subcommands of SLOWLOG.",
    syntax: "",
    tips: &[],
};

/// Defaults for the other SLOWLOG subcommands.
const SLOWLOG_BASE: SubcommandSpec = SubcommandSpec {
    flags: ANYTIME.with(Flags::ADMIN),
    categories: Categories::ADMIN
        .with(Categories::SLOW)
        .with(Categories::DANGEROUS),
    ..SLOWLOG_HELP
};

const SLOWLOG_GET: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::SlowlogGet,
    name: "get",
    full_name: "slowlog|get",
    arity: -2,
    summary: "Returns the newest slow commands, ten if no count is given.",
    syntax: "[count]",
    tips: &["request_policy:all_nodes", "nondeterministic_output"],
    ..SLOWLOG_BASE
};

const SLOWLOG_LEN: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::SlowlogLen,
    name: "len",
    full_name: "slowlog|len",
    summary: "Returns the number of entries in the slow log.",
    tips: &[
        "request_policy:all_nodes",
        "response_policy:agg_sum",
        "nondeterministic_output",
    ],
    ..SLOWLOG_BASE
};

const SLOWLOG_RESET: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::SlowlogReset,
    name: "reset",
    full_name: "slowlog|reset",
    summary: "Clears the slow log.",
    tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
    ..SLOWLOG_BASE
};
