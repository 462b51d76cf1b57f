//! Replication.

use super::defaults::ADMIN_BASE;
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
    summary: "Makes the server a replica. NO ONE promotes it, FORCE accepts a loss, SINGLE ends a pair, and AT is for a switch.",
    syntax: "host port [FORCE | SINGLE | AT position]",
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
