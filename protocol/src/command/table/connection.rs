//! Commands about the connection itself; `CLIENT` is in [`client`](super::client).

use super::defaults::BASE;
use crate::command::flags::{Categories, Flags};
use crate::command::spec::{CommandId, CommandSpec};

const FAST: Categories = Categories::FAST.with(Categories::CONNECTION);

pub(super) const AUTH: CommandSpec = CommandSpec {
    id: CommandId::Auth,
    name: "auth",
    arity: -2,
    flags: Flags::NO_AUTH,
    categories: FAST,
    summary: "Logs the connection in.",
    family: "connection",
    syntax: "[username] password",
    ..BASE
};

pub(super) const DEPLOYMENT: CommandSpec = CommandSpec {
    id: CommandId::Deployment,
    name: "deployment",
    arity: 1,
    categories: FAST,
    summary: "Returns the id that all nodes and shards of this deployment share.",
    family: "connection",
    ..BASE
};

pub(super) const ECHO: CommandSpec = CommandSpec {
    id: CommandId::Echo,
    name: "echo",
    arity: 2,
    categories: FAST,
    summary: "Returns the message.",
    family: "connection",
    syntax: "message",
    ..BASE
};

pub(super) const HELLO: CommandSpec = CommandSpec {
    id: CommandId::Hello,
    name: "hello",
    arity: -1,
    flags: Flags::NO_AUTH,
    categories: FAST,
    summary: "Describes the server and chooses the version of the protocol.",
    family: "connection",
    syntax: "[protover [AUTH username password] [SETNAME clientname]]",
    ..BASE
};

pub(super) const PING: CommandSpec = CommandSpec {
    id: CommandId::Ping,
    name: "ping",
    arity: -1,
    categories: FAST,
    summary: "Returns PONG, or the message.",
    family: "connection",
    syntax: "[message]",
    tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
    ..BASE
};

pub(super) const QUIT: CommandSpec = CommandSpec {
    id: CommandId::Quit,
    name: "quit",
    arity: -1,
    flags: Flags::NO_AUTH,
    categories: FAST,
    summary: "Closes the connection after sending all outstanding replies.",
    family: "connection",
    ..BASE
};

pub(super) const RESET: CommandSpec = CommandSpec {
    id: CommandId::Reset,
    name: "reset",
    arity: 1,
    flags: Flags::NO_AUTH,
    categories: FAST,
    summary: "Resets the connection to RESP2, database 0, no name and the default user.",
    family: "connection",
    ..BASE
};

pub(super) const SELECT: CommandSpec = CommandSpec {
    id: CommandId::Select,
    name: "select",
    arity: 2,
    categories: FAST,
    summary: "Chooses the database of the connection.",
    family: "connection",
    syntax: "index",
    ..BASE
};
