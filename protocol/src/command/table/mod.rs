//! The rows, in one file per command family, and the name index.
//!
//! Arity, keys and categories match Redis 7.2, because clients and ACL files depend on them.

mod acl;
mod client;
mod cluster;
mod connection;
mod defaults;
mod generic;
mod hash;
mod idem;
mod nodes;
mod pubsub;
mod replication;
mod server;
mod shards;
mod string;
mod transactions;

use super::spec::{CommandId, CommandSpec, is_named};

/// Every row, in the order of [`CommandId`].
static TABLE: [CommandSpec; COUNT] = [
    idem::HORIZON,
    idem::IDEM,
    idem::IDEMMERGE,
    idem::IDEMSCAN,
    idem::LIMIT,
    idem::ONCE,
    string::DECR,
    string::DECRBY,
    string::GET,
    string::INCR,
    string::INCRBY,
    string::MGET,
    string::PSETEX,
    string::SET,
    string::SETEX,
    string::SETNX,
    string::STRLEN,
    generic::DEL,
    generic::EXISTS,
    generic::EXPIRE,
    generic::EXPIREAT,
    generic::EXPIRETIME,
    generic::KEYS,
    generic::PERSIST,
    generic::PEXPIRE,
    generic::PEXPIREAT,
    generic::PEXPIRETIME,
    generic::PTTL,
    generic::SCAN,
    generic::TTL,
    generic::TYPE,
    generic::UNLINK,
    hash::HGET,
    hash::HGETALL,
    hash::HSET,
    connection::AUTH,
    client::CLIENT,
    connection::DEPLOYMENT,
    connection::ECHO,
    connection::HELLO,
    connection::PING,
    connection::QUIT,
    connection::RESET,
    connection::SELECT,
    cluster::ASKING,
    cluster::CLUSTER,
    cluster::READONLY,
    cluster::READWRITE,
    pubsub::PSUBSCRIBE,
    pubsub::PUNSUBSCRIBE,
    pubsub::SUBSCRIBE,
    pubsub::UNSUBSCRIBE,
    acl::ACL,
    server::BGSAVE,
    server::COMMAND,
    server::COMPACT,
    server::CONFIG,
    server::DBSIZE,
    server::DEBUG,
    server::FLUSHALL,
    server::FLUSHDB,
    server::INFO,
    server::LASTSAVE,
    server::ROLE,
    server::SAVE,
    server::SHUTDOWN,
    server::TIME,
    replication::IDEMREPL,
    replication::REPLICAOF,
    replication::REPLICAS,
    replication::SLAVEOF,
    nodes::FAILOVER,
    nodes::NODES,
    nodes::SENTINEL,
    shards::SHARDS,
    transactions::DISCARD,
    transactions::EXEC,
    transactions::MULTI,
    transactions::UNWATCH,
    transactions::WATCH,
];

const COUNT: usize = CommandId::Watch as usize + 1;

/// Four slots per row keep probe sequences short. A power of two turns the modulo into a mask.
const SLOTS: usize = (COUNT * 4).next_power_of_two();
const EMPTY: u8 = u8::MAX;

/// Slots of row numbers, filled by linear probing.
static INDEX: [u8; SLOTS] = index();

const fn index() -> [u8; SLOTS] {
    assert!(
        COUNT < EMPTY as usize,
        "row numbers must fit a byte and differ from EMPTY"
    );
    let mut slots = [EMPTY; SLOTS];
    let mut row = 0;
    while row < COUNT {
        assert!(
            TABLE[row].id as usize == row,
            "the order of the rows is the order of CommandId"
        );
        let mut slot = slot_of(TABLE[row].name.as_bytes());
        while slots[slot] != EMPTY {
            slot = (slot + 1) % SLOTS;
        }
        #[expect(
            clippy::cast_possible_truncation,
            reason = "below EMPTY, asserted above; TryFrom is not const"
        )]
        {
            slots[slot] = row as u8;
        }
        row += 1;
    }
    slots
}

/// A case-insensitive hash: the mask removes the case bit of letters.
const fn slot_of(name: &[u8]) -> usize {
    if name.is_empty() {
        return 0;
    }
    let first = name[0] as usize & 0x1f;
    let middle = name[name.len() / 2] as usize & 0x1f;
    let last = name[name.len() - 1] as usize & 0x1f;
    (name.len() + first * 7 + middle * 29 + last * 83) % SLOTS
}

/// Every command, by family.
pub fn all() -> &'static [CommandSpec] {
    &TABLE
}

/// The row of a command.
pub fn spec(id: CommandId) -> &'static CommandSpec {
    // A compile-time assertion checks that each variant equals its table index.
    &TABLE[id as usize]
}

/// Looks up a command by name, ignoring case. Hashes three bytes, usually compares once, and does not allocate.
pub fn lookup(name: &[u8]) -> Option<&'static CommandSpec> {
    let mut slot = slot_of(name);
    // The loop terminates because at least three quarters of the slots are empty.
    while let Some(spec) = TABLE.get(usize::from(INDEX[slot])) {
        if is_named(spec.name, name) {
            return Some(spec);
        }
        slot = (slot + 1) % SLOTS;
    }
    None
}
