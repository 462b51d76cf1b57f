//! Commands on strings.

use super::defaults::{BASE, access};
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec};

const READ_FAST: Categories = Categories::READ.with(Categories::STRING).with(Categories::FAST);
const WRITE: Categories = Categories::WRITE.with(Categories::STRING);

/// Defaults for constant-time changes of one string.
const CHANGE: CommandSpec = CommandSpec {
    flags: Flags::WRITE.with(Flags::DENYOOM),
    categories: WRITE.with(Categories::FAST),
    keys: KeySpec::one(access::READ_UPDATE),
    family: "string",
    joins_group: true,
    ..BASE
};

/// Defaults for commands that store a value with a time to live.
const STORE: CommandSpec = CommandSpec {
    flags: Flags::WRITE.with(Flags::DENYOOM),
    categories: WRITE.with(Categories::SLOW),
    keys: KeySpec::one(access::OVERWRITE),
    family: "string",
    joins_group: true,
    ..BASE
};

pub(super) const DECR: CommandSpec = CommandSpec {
    id: CommandId::Decr,
    name: "decr",
    arity: 2,
    summary: "Decrements an integer by one and returns it; a missing key counts as 0.",
    syntax: "key",
    ..CHANGE
};

pub(super) const DECRBY: CommandSpec = CommandSpec {
    id: CommandId::Decrby,
    name: "decrby",
    arity: 3,
    summary: "Decrements an integer by a number and returns it; a missing key counts as 0.",
    syntax: "key decrement",
    ..CHANGE
};

pub(super) const GET: CommandSpec = CommandSpec {
    id: CommandId::Get,
    name: "get",
    arity: 2,
    flags: Flags::READONLY,
    keys: KeySpec::one(access::READ),
    categories: READ_FAST,
    summary: "Returns the string that a key holds.",
    family: "string",
    syntax: "key",
    joins_group: true,
    ..BASE
};

pub(super) const INCR: CommandSpec = CommandSpec {
    id: CommandId::Incr,
    name: "incr",
    arity: 2,
    summary: "Increments an integer by one and returns it; a missing key counts as 0.",
    syntax: "key",
    ..CHANGE
};

pub(super) const INCRBY: CommandSpec = CommandSpec {
    id: CommandId::Incrby,
    name: "incrby",
    arity: 3,
    summary: "Increments an integer by a number and returns it; a missing key counts as 0.",
    syntax: "key increment",
    ..CHANGE
};

pub(super) const MGET: CommandSpec = CommandSpec {
    id: CommandId::Mget,
    name: "mget",
    arity: -2,
    flags: Flags::READONLY,
    keys: KeySpec::all(access::READ),
    categories: READ_FAST,
    summary: "Returns the strings that keys hold; null for a key that is missing or holds another type.",
    family: "string",
    syntax: "key [key ...]",
    tips: &["request_policy:multi_shard"],
    ..BASE
};

pub(super) const PSETEX: CommandSpec = CommandSpec {
    id: CommandId::Psetex,
    name: "psetex",
    arity: 4,
    summary: "Sets the string that a key holds, and its time to live in milliseconds.",
    syntax: "key milliseconds value",
    ..STORE
};

pub(super) const SET: CommandSpec = CommandSpec {
    id: CommandId::Set,
    name: "set",
    arity: -3,
    flags: Flags::WRITE.with(Flags::DENYOOM),
    // The actual flags depend on the GET option.
    keys: KeySpec::one(&["RW", "access", "update", "variable_flags"]),
    categories: Categories::WRITE.with(Categories::STRING).with(Categories::SLOW),
    summary: "Sets a string and its time to live, replacing a value of any type.",
    family: "string",
    syntax: "key value [NX | XX] [GET] [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
             PXAT unix-time-milliseconds | KEEPTTL]",
    joins_group: true,
    ..BASE
};

pub(super) const SETEX: CommandSpec = CommandSpec {
    id: CommandId::Setex,
    name: "setex",
    arity: 4,
    summary: "Sets the string that a key holds, and its time to live in seconds.",
    syntax: "key seconds value",
    ..STORE
};

pub(super) const SETNX: CommandSpec = CommandSpec {
    id: CommandId::Setnx,
    name: "setnx",
    arity: 3,
    keys: KeySpec::one(access::OVERWRITE_INSERT),
    summary: "Sets the string that a key holds, if the key does not exist.",
    syntax: "key value",
    ..CHANGE
};

pub(super) const STRLEN: CommandSpec = CommandSpec {
    id: CommandId::Strlen,
    name: "strlen",
    arity: 2,
    flags: Flags::READONLY,
    keys: KeySpec::one(access::METADATA),
    categories: READ_FAST,
    summary: "Returns the length of the string that a key holds, in bytes.",
    family: "string",
    syntax: "key",
    joins_group: true,
    ..BASE
};
