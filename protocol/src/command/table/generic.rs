//! Commands on keys of any type.

use super::defaults::{BASE, access};
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec};

const READ: Categories = Categories::KEYSPACE.with(Categories::READ);
const WRITE: Categories = Categories::KEYSPACE.with(Categories::WRITE);

const SUM_OVER_SHARDS: &[&str] = &["request_policy:multi_shard", "response_policy:agg_sum"];

/// Defaults for reads of one key's metadata.
const LOOKUP: CommandSpec = CommandSpec {
    arity: 2,
    flags: Flags::READONLY,
    categories: READ.with(Categories::FAST),
    family: "generic",
    syntax: "key",
    joins_group: true,
    ..BASE
};

/// Defaults for changes of one key's deadline.
const DEADLINE: CommandSpec = CommandSpec {
    flags: Flags::WRITE,
    keys: KeySpec::one(access::UPDATE),
    categories: WRITE.with(Categories::FAST),
    family: "generic",
    joins_group: true,
    ..BASE
};

pub(super) const DEL: CommandSpec = CommandSpec {
    id: CommandId::Del,
    name: "del",
    arity: -2,
    flags: Flags::WRITE,
    keys: KeySpec::all(access::REMOVE),
    categories: WRITE.with(Categories::SLOW),
    summary: "Deletes keys and returns the number deleted.",
    family: "generic",
    syntax: "key [key ...]",
    tips: SUM_OVER_SHARDS,
    ..BASE
};

pub(super) const EXISTS: CommandSpec = CommandSpec {
    id: CommandId::Exists,
    name: "exists",
    arity: -2,
    flags: Flags::READONLY,
    keys: KeySpec::all(access::METADATA),
    categories: READ.with(Categories::FAST),
    summary: "Returns how many of the keys exist; a key named twice counts twice.",
    family: "generic",
    syntax: "key [key ...]",
    tips: SUM_OVER_SHARDS,
    ..BASE
};

pub(super) const EXPIRE: CommandSpec = CommandSpec {
    id: CommandId::Expire,
    name: "expire",
    arity: -3,
    summary: "Sets the time to live of a key in seconds.",
    syntax: "key seconds [NX | XX | GT | LT]",
    ..DEADLINE
};

pub(super) const KEYS: CommandSpec = CommandSpec {
    id: CommandId::Keys,
    name: "keys",
    arity: 2,
    flags: Flags::READONLY,
    categories: READ.with(Categories::SLOW).with(Categories::DANGEROUS),
    summary: "Returns all keys that match a pattern. Blocks other clients; prefer SCAN.",
    family: "generic",
    syntax: "pattern",
    tips: &["request_policy:all_shards"],
    ..BASE
};

pub(super) const EXPIREAT: CommandSpec = CommandSpec {
    id: CommandId::Expireat,
    name: "expireat",
    arity: -3,
    summary: "Sets the Unix time in seconds at which a key expires.",
    syntax: "key unix-time-seconds [NX | XX | GT | LT]",
    ..DEADLINE
};

pub(super) const EXPIRETIME: CommandSpec = CommandSpec {
    id: CommandId::Expiretime,
    name: "expiretime",
    keys: KeySpec::one(access::READ),
    summary: "Returns the Unix time in seconds at which a key expires: -1 for never, -2 for a missing key.",
    ..LOOKUP
};

pub(super) const PERSIST: CommandSpec = CommandSpec {
    id: CommandId::Persist,
    name: "persist",
    arity: 2,
    summary: "Removes the time to live of a key.",
    syntax: "key",
    ..DEADLINE
};

pub(super) const PEXPIRE: CommandSpec = CommandSpec {
    id: CommandId::Pexpire,
    name: "pexpire",
    arity: -3,
    summary: "Sets the time to live of a key in milliseconds.",
    syntax: "key milliseconds [NX | XX | GT | LT]",
    ..DEADLINE
};

pub(super) const PEXPIREAT: CommandSpec = CommandSpec {
    id: CommandId::Pexpireat,
    name: "pexpireat",
    arity: -3,
    summary: "Sets the Unix time in milliseconds at which a key expires.",
    syntax: "key unix-time-milliseconds [NX | XX | GT | LT]",
    ..DEADLINE
};

pub(super) const PEXPIRETIME: CommandSpec = CommandSpec {
    id: CommandId::Pexpiretime,
    name: "pexpiretime",
    keys: KeySpec::one(access::READ),
    summary: "Returns the Unix time in milliseconds at which a key expires: -1 for never, -2 for a missing key.",
    ..LOOKUP
};

pub(super) const PTTL: CommandSpec = CommandSpec {
    id: CommandId::Pttl,
    name: "pttl",
    keys: KeySpec::one(access::READ),
    summary: "Returns the time to live of a key in milliseconds: -1 without one, -2 without a key.",
    ..LOOKUP
};

pub(super) const SCAN: CommandSpec = CommandSpec {
    id: CommandId::Scan,
    name: "scan",
    arity: -2,
    flags: Flags::READONLY,
    categories: READ.with(Categories::SLOW),
    summary: "Iterates over the keys of the database.",
    family: "generic",
    syntax: "cursor [MATCH pattern] [COUNT count] [TYPE type]",
    tips: &["request_policy:special", "response_policy:special"],
    ..BASE
};

pub(super) const TTL: CommandSpec = CommandSpec {
    id: CommandId::Ttl,
    name: "ttl",
    keys: KeySpec::one(access::READ),
    summary: "Returns the time to live of a key in seconds: -1 without one, -2 without a key.",
    ..LOOKUP
};

pub(super) const TYPE: CommandSpec = CommandSpec {
    id: CommandId::Type,
    name: "type",
    keys: KeySpec::one(access::METADATA),
    summary: "Returns the type of a key: string, hash, or none.",
    ..LOOKUP
};

/// Equivalent to `DEL`, which also frees large values lazily.
pub(super) const UNLINK: CommandSpec = CommandSpec {
    id: CommandId::Unlink,
    name: "unlink",
    categories: WRITE.with(Categories::FAST),
    ..DEL
};
