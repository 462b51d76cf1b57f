//! Replication.

use super::defaults::{ADMIN_BASE, BASE};
use crate::command::flags::Categories;
use crate::command::spec::{CommandId, CommandSpec};

pub(super) const IDEMREPL: CommandSpec = CommandSpec {
    id: CommandId::Idemrepl,
    name: "idemrepl",
    arity: 2,
    summary: "Turns the connection into a replication link. Only replicas and walctl send this.",
    syntax: "version",
    ..ADMIN_BASE
};

pub(super) const REPLICAOF: CommandSpec = CommandSpec {
    id: CommandId::Replicaof,
    name: "replicaof",
    arity: -3,
    summary: "Makes the server a replica of another one. NO ONE promotes it to a primary. AT is for a switch without a loss.",
    syntax: "host port [AT position]",
    ..ADMIN_BASE
};

pub(super) const REPLICAS: CommandSpec = CommandSpec {
    id: CommandId::Replicas,
    name: "replicas",
    arity: 1,
    summary: "Lists the connected replicas with their positions.",
    ..ADMIN_BASE
};

pub(super) const SLAVEOF: CommandSpec = CommandSpec {
    id: CommandId::Slaveof,
    name: "slaveof",
    arity: 3,
    summary: "An older name of REPLICAOF.",
    syntax: "host port",
    ..REPLICAOF
};

pub(super) const WAIT: CommandSpec = CommandSpec {
    id: CommandId::Wait,
    name: "wait",
    arity: 3,
    categories: Categories::SLOW.with(Categories::CONNECTION),
    summary: "Waits until replicas have synced the connection's earlier writes.",
    family: "generic",
    syntax: "numreplicas timeout",
    tips: &["request_policy:all_shards", "response_policy:agg_min"],
    ..BASE
};

pub(super) const WAITAOF: CommandSpec = CommandSpec {
    id: CommandId::Waitaof,
    name: "waitaof",
    arity: 4,
    summary: "Waits until this server and its replicas have synced the connection's earlier writes.",
    syntax: "numlocal numreplicas timeout",
    ..WAIT
};
