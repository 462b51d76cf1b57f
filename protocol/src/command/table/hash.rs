//! Commands on hashes.

use super::defaults::{BASE, access};
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec, KeySpec};

const READ: Categories = Categories::READ.with(Categories::HASH);

pub(super) const HGET: CommandSpec = CommandSpec {
    id: CommandId::Hget,
    name: "hget",
    arity: 3,
    flags: Flags::READONLY,
    keys: KeySpec::one(access::READ),
    categories: READ.with(Categories::FAST),
    summary: "Returns the value of a field of a hash.",
    family: "hash",
    syntax: "key field",
    joins_group: true,
    ..BASE
};

pub(super) const HGETALL: CommandSpec = CommandSpec {
    id: CommandId::Hgetall,
    name: "hgetall",
    arity: 2,
    categories: READ.with(Categories::SLOW),
    summary: "Returns all fields and values of a hash.",
    syntax: "key",
    ..HGET
};

pub(super) const HSET: CommandSpec = CommandSpec {
    id: CommandId::Hset,
    name: "hset",
    arity: -4,
    flags: Flags::WRITE.with(Flags::DENYOOM),
    keys: KeySpec::one(access::UPDATE),
    categories: Categories::WRITE.with(Categories::HASH).with(Categories::FAST),
    summary: "Sets fields of a hash of at most 4 KiB, and returns how many are new.",
    syntax: "key field value [field value ...]",
    ..HGET
};
