//! Transactions.

use super::defaults::BASE;
use crate::command::flags::Categories;
use crate::command::spec::{CommandId, CommandSpec, KeySpec};

const FAST: Categories = Categories::FAST.with(Categories::TRANSACTION);

pub(super) const DISCARD: CommandSpec = CommandSpec {
    id: CommandId::Discard,
    name: "discard",
    arity: 1,
    categories: FAST,
    summary: "Discards the queued commands and unwatches all keys.",
    family: "transactions",
    ..BASE
};

pub(super) const EXEC: CommandSpec = CommandSpec {
    id: CommandId::Exec,
    name: "exec",
    arity: 1,
    categories: Categories::SLOW.with(Categories::TRANSACTION),
    summary: "Executes the queued commands and logs their changes as one atomic record.",
    family: "transactions",
    ..BASE
};

pub(super) const MULTI: CommandSpec = CommandSpec {
    id: CommandId::Multi,
    name: "multi",
    arity: 1,
    categories: FAST,
    summary: "Starts a transaction. Later commands are queued until EXEC.",
    family: "transactions",
    ..BASE
};

pub(super) const UNWATCH: CommandSpec = CommandSpec {
    id: CommandId::Unwatch,
    name: "unwatch",
    arity: 1,
    categories: FAST,
    summary: "Unwatches all keys.",
    family: "transactions",
    ..BASE
};

pub(super) const WATCH: CommandSpec = CommandSpec {
    id: CommandId::Watch,
    name: "watch",
    arity: -2,
    keys: KeySpec::all(&["RO"]),
    categories: FAST,
    summary: "Aborts the next EXEC if one of the keys changes first.",
    family: "transactions",
    syntax: "key [key ...]",
    ..BASE
};
