//! Commands on hashes.

use super::defaults::{BASE, access};
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec};

const READ: Categories = Categories::READ.with(Categories::HASH);
const WRITE: Categories = Categories::WRITE.with(Categories::HASH);

/// Defaults for reads with a small reply.
const LOOKUP: CommandSpec = CommandSpec {
    flags: Flags::READONLY,
    categories: READ.with(Categories::FAST),
    family: "hash",
    joins_group: true,
    ..BASE
};

/// Defaults for writes to a bounded number of fields.
const CHANGE: CommandSpec = CommandSpec {
    flags: Flags::WRITE.with(Flags::DENYOOM),
    categories: WRITE.with(Categories::FAST),
    family: "hash",
    joins_group: true,
    ..BASE
};

// These replies can be as large as the hash, so the commands do not join a commit group.
const READ_ALL: CommandSpec = CommandSpec {
    arity: 2,
    flags: Flags::READONLY,
    keys: KeySpec::one(access::READ),
    categories: READ.with(Categories::SLOW),
    family: "hash",
    syntax: "key",
    ..BASE
};

pub(super) const HDEL: CommandSpec = CommandSpec {
    id: CommandId::Hdel,
    name: "hdel",
    arity: -3,
    // No DENYOOM: the command frees memory.
    flags: Flags::WRITE,
    keys: KeySpec::one(access::DELETE),
    summary: "Deletes fields of a hash, and the key with the last of them.",
    syntax: "key field [field ...]",
    ..CHANGE
};

pub(super) const HEXISTS: CommandSpec = CommandSpec {
    id: CommandId::Hexists,
    name: "hexists",
    arity: 3,
    keys: KeySpec::one(access::METADATA),
    summary: "Returns whether a hash has a field.",
    syntax: "key field",
    ..LOOKUP
};

pub(super) const HGET: CommandSpec = CommandSpec {
    id: CommandId::Hget,
    name: "hget",
    arity: 3,
    keys: KeySpec::one(access::READ),
    summary: "Returns the value of a field of a hash.",
    syntax: "key field",
    ..LOOKUP
};

pub(super) const HGETALL: CommandSpec = CommandSpec {
    id: CommandId::Hgetall,
    name: "hgetall",
    summary: "Returns all fields and values of a hash.",
    ..READ_ALL
};

pub(super) const HINCRBY: CommandSpec = CommandSpec {
    id: CommandId::Hincrby,
    name: "hincrby",
    arity: 4,
    keys: KeySpec::one(access::READ_UPDATE),
    summary: "Increments the integer in a hash field; a missing field counts as 0.",
    syntax: "key field increment",
    ..CHANGE
};

pub(super) const HKEYS: CommandSpec = CommandSpec {
    id: CommandId::Hkeys,
    name: "hkeys",
    summary: "Returns all fields of a hash.",
    ..READ_ALL
};

pub(super) const HLEN: CommandSpec = CommandSpec {
    id: CommandId::Hlen,
    name: "hlen",
    arity: 2,
    keys: KeySpec::one(access::METADATA),
    summary: "Returns the number of fields of a hash.",
    syntax: "key",
    ..LOOKUP
};

pub(super) const HMGET: CommandSpec = CommandSpec {
    id: CommandId::Hmget,
    name: "hmget",
    arity: -3,
    keys: KeySpec::one(access::READ),
    summary: "Returns the values of the fields named, null for each that is missing.",
    syntax: "key field [field ...]",
    ..LOOKUP
};

pub(super) const HMSET: CommandSpec = CommandSpec {
    id: CommandId::Hmset,
    name: "hmset",
    arity: -4,
    keys: KeySpec::one(access::UPDATE),
    summary: "Sets fields of a hash; HSET does the same and returns how many are new.",
    syntax: "key field value [field value ...]",
    ..CHANGE
};

pub(super) const HSCAN: CommandSpec = CommandSpec {
    id: CommandId::Hscan,
    name: "hscan",
    arity: -3,
    summary: "Iterates over the fields and values of a hash.",
    syntax: "key cursor [MATCH pattern] [COUNT count]",
    ..READ_ALL
};

pub(super) const HSET: CommandSpec = CommandSpec {
    id: CommandId::Hset,
    name: "hset",
    arity: -4,
    keys: KeySpec::one(access::UPDATE),
    summary: "Sets fields of a hash and returns how many are new.",
    syntax: "key field value [field value ...]",
    ..CHANGE
};

pub(super) const HSETNX: CommandSpec = CommandSpec {
    id: CommandId::Hsetnx,
    name: "hsetnx",
    arity: 4,
    keys: KeySpec::one(access::INSERT),
    summary: "Sets a field of a hash only if the field does not exist.",
    syntax: "key field value",
    ..CHANGE
};

pub(super) const HSTRLEN: CommandSpec = CommandSpec {
    id: CommandId::Hstrlen,
    name: "hstrlen",
    arity: 3,
    keys: KeySpec::one(access::METADATA),
    summary: "Returns the length of the value of a field, in bytes.",
    syntax: "key field",
    ..LOOKUP
};

pub(super) const HVALS: CommandSpec = CommandSpec {
    id: CommandId::Hvals,
    name: "hvals",
    summary: "Returns all values of a hash.",
    ..READ_ALL
};
