//! `SCRIPT KILL` and `SCRIPT HELP`.
//!
//! The server does not run scripts. Failover tools send `SCRIPT KILL` to a busy server and expect Redis's reply.

use super::defaults::BASE;
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec, SubcommandId, SubcommandSpec};

pub(super) const SCRIPT: CommandSpec = CommandSpec {
    id: CommandId::Script,
    name: "script",
    arity: -2,
    categories: Categories::SLOW,
    summary: "A container for script commands. Scripting is not supported.",
    since: "2.6.0",
    family: "scripting",
    complexity: "Depends on the subcommand.",
    subcommand_at: 1,
    subcommands: &[HELP, KILL],
    ..BASE
};

const HELP: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ScriptHelp,
    name: "help",
    full_name: "script|help",
    arity: 2,
    flags: Flags::LOADING.with(Flags::STALE),
    keys: KeySpec::NONE,
    categories: Categories::SLOW.with(Categories::SCRIPTING),
    summary: "Lists the subcommands of SCRIPT.",
    since: "5.0.0",
    complexity: "O(1)",
    syntax: "",
    tips: &[],
};

const KILL: SubcommandSpec = SubcommandSpec {
    id: SubcommandId::ScriptKill,
    name: "kill",
    full_name: "script|kill",
    flags: Flags::NOSCRIPT.with(Flags::ALLOW_BUSY),
    summary: "Returns an error: no script is running.",
    since: "2.6.0",
    tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
    ..HELP
};
