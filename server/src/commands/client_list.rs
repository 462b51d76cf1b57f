//! `CLIENT LIST`, `CLIENT INFO` and `CLIENT KILL`.
//!
//! Each line has Redis's fields in Redis's order, because tools parse it. Fields for missing features have Redis's empty
//! values: `ssub=0`, `argv-mem=0`, `oll=0` and `redir=-1`.

use std::fmt::{Display, Write as _};
use std::net::SocketAddr;

use idem_engine::request::{count, excerpt};
use idem_engine::{Request, Session, limits};
use idem_protocol::command::args::{is, parse_i64, parse_i64_in};
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::encode::Reply;

use super::context::Context;
use super::reply::CommandResult;
use crate::acl::Users;
use crate::clients::{Client, DropReason};
use crate::core::ServerAction;
use crate::pubsub::Topic;

/// The `TYPE` filter. No client is a replication link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Normal,
    PubSub,
    Link,
}

impl Kind {
    fn by_name(name: &[u8]) -> Result<Kind, Text> {
        Ok(match name {
            _ if is(name, "normal") => Kind::Normal,
            _ if is(name, "pubsub") => Kind::PubSub,
            _ if is(name, "master") || is(name, "replica") || is(name, "slave") => Kind::Link,
            _ => return Err(format!("ERR Unknown client type '{}'", excerpt(name)).into()),
        })
    }

    fn of(client: &Client) -> Kind {
        if client.is_subscribed() {
            Kind::PubSub
        } else {
            Kind::Normal
        }
    }
}

pub(super) fn info<'a>(request: Request<'a>, client: &Client, session: &Session) -> Reply<'a> {
    Reply::Verbatim(describe(client, session, Some(request.route.full_name())) + "\n")
}

/// `CLIENT LIST [TYPE type | ID id …]`. The caller passes its own `session`, because that is already borrowed.
pub(super) fn list<'a>(request: Request<'a>, context: &Context<'_>, session: &Session) -> CommandResult<'a> {
    let mut text = String::new();
    let mut add = |client: &Client| {
        let line = if client.id == context.client.id {
            describe(client, session, Some(request.route.full_name()))
        } else {
            describe(client, &client.session.borrow(), None)
        };
        text.extend([&line, "\n"]);
    };
    let clients = &context.state.clients;
    match request.args.len() {
        2 => clients.active(None).for_each(add),
        4 if is(request.arg(2), "TYPE") => {
            let kind = Kind::by_name(request.arg(3))?;
            clients
                .active(None)
                .filter(|client| Kind::of(client) == kind)
                .for_each(add);
        }
        4.. if is(request.arg(2), "ID") => {
            for id in limits::names(request.args.tail(3))?.iter() {
                if let Ok(id) = u64::try_from(parse_i64(id).ok_or("ERR Invalid client ID")?) {
                    clients.active(Some(id)).for_each(&mut add);
                }
            }
        }
        _ => return Err(errors::syntax()),
    }
    Ok(Reply::Verbatim(text))
}

/// The conditions of `CLIENT KILL`. A client must match all of them.
#[derive(Debug, Default)]
struct Filter<'a> {
    id: Option<u64>,
    kind: Option<Kind>,
    address: Option<&'a [u8]>,
    local: Option<&'a [u8]>,
    user: Option<&'a [u8]>,
    age_seconds: Option<u64>,
    skip_caller: bool,
}

/// `CLIENT KILL address` and `CLIENT KILL [option value] …`.
pub(super) fn kill<'a>(request: Request<'a>, context: &mut Context<'_>) -> CommandResult<'a> {
    let is_old_form = request.args.len() == 3;
    let filter = if is_old_form {
        Filter {
            address: Some(request.arg(2)),
            ..Filter::default()
        }
    } else {
        filter(request, &context.state.acl.users)?
    };
    let mut killed = 0;
    for client in context
        .state
        .clients
        .active(filter.id)
        .filter(|client| filter.matches(client))
    {
        if client.id != context.client.id {
            client.disconnect(DropReason::Killed);
            killed += 1;
        } else if !filter.skip_caller {
            // The caller receives this reply first.
            context.state.actions.push(ServerAction::Close);
            killed += 1;
        }
    }
    // A link is not a client, so it matches no other condition and is not counted.
    if let Filter {
        user: Some(name),
        id: None,
        kind: None | Some(Kind::Link),
        address: None,
        local: None,
        age_seconds: None,
        ..
    } = filter
    {
        let user = String::from_utf8_lossy(name).into_owned();
        context.defer(ServerAction::CloseLinks(Some(user)));
    }
    match (is_old_form, killed) {
        (true, 0) => Err("ERR No such client".into()),
        (true, _) => Ok(Reply::Ok),
        (false, _) => Ok(Reply::Int(killed)),
    }
}

fn filter<'a>(request: Request<'a>, users: &Users) -> Result<Filter<'a>, Text> {
    let mut filter = Filter {
        skip_caller: true,
        ..Filter::default()
    };
    let mut at = 2;
    while let Some(option) = request.args.get(at) {
        let value = request.args.get(at + 1).ok_or_else(errors::syntax)?;
        if is(option, "ID") {
            let id = parse_i64_in(value, 1..=i64::MAX).ok_or("ERR client-id should be greater than 0")?;
            filter.id = u64::try_from(id).ok();
        } else if is(option, "TYPE") {
            filter.kind = Some(Kind::by_name(value)?);
        } else if is(option, "ADDR") {
            filter.address = Some(value);
        } else if is(option, "LADDR") {
            filter.local = Some(value);
        } else if is(option, "USER") {
            if users.get(value).is_none() {
                return Err(format!("ERR No such user '{}'", excerpt(value)).into());
            }
            filter.user = Some(value);
        } else if is(option, "SKIPME") {
            filter.skip_caller = match value {
                _ if is(value, "yes") => true,
                _ if is(value, "no") => false,
                _ => return Err(errors::syntax()),
            };
        } else if is(option, "MAXAGE") {
            let age = parse_i64(value).ok_or("ERR maxage is not an integer or out of range")?;
            let age = u64::try_from(age).ok().filter(|age| *age > 0);
            filter.age_seconds = Some(age.ok_or("ERR maxage should be greater than 0")?);
        } else {
            return Err(errors::syntax());
        }
        at += 2;
    }
    Ok(filter)
}

impl Filter<'_> {
    fn matches(&self, client: &Client) -> bool {
        let is_at = |wanted: Option<&[u8]>, address: Option<SocketAddr>| {
            wanted.is_none_or(|wanted| address.is_some_and(|is| is.to_string().as_bytes() == wanted))
        };
        self.kind.is_none_or(|kind| kind == Kind::of(client))
            && self
                .age_seconds
                .is_none_or(|age| client.accepted.elapsed().as_secs() >= age)
            && self
                .user
                .is_none_or(|name| client.login.user_name().as_bytes() == name)
            && is_at(self.address, Some(client.address))
            && is_at(self.local, client.local)
    }
}

/// The `flags` field. `N` means that no flag is set.
fn flags(client: &Client, session: &Session) -> String {
    let letters = [
        (Kind::of(client) == Kind::PubSub, 'P'),
        (session.queued().is_some(), 'x'),
        (client.is_blocked(), 'b'),
    ];
    let set: String = letters
        .into_iter()
        .filter_map(|(holds, letter)| holds.then_some(letter))
        .collect();
    if set.is_empty() { "N".to_owned() } else { set }
}

/// The line of one client, without its line end. `running` is its current command, if any.
pub(super) fn describe(client: &Client, session: &Session, running: Option<&'static str>) -> String {
    let mut text = String::new();
    let mut put = |name: &str, value: &dyn Display| {
        let gap = if name == "id" { "" } else { " " };
        write!(text, "{gap}{name}={value}").expect("writing to a String cannot fail");
    };
    let state = client.state.borrow();
    let queued = session.queued().map_or(-1, |queue| count(queue.len()));
    let session_bytes = session.memory_bytes() + state.subscriber.memory_bytes();
    let (input_bytes, output_bytes) = client.buffers();
    let (query_bytes, unsent_bytes) = client.sizes();
    let free_bytes = input_bytes.saturating_sub(query_bytes + session_bytes);
    put("id", &client.id);
    put("addr", &client.address);
    put(
        "laddr",
        &client.local.map(|local| local.to_string()).unwrap_or_default(),
    );
    put("fd", &client.descriptor);
    put("name", &state.name);
    put("age", &client.accepted.elapsed().as_secs());
    put("idle", &client.idle_seconds());
    put("flags", &flags(client, session));
    put("db", &session.db);
    put("sub", &state.subscriber.names(Topic::Channel).count());
    put("psub", &state.subscriber.names(Topic::Pattern).count());
    put("ssub", &0);
    put("multi", &queued);
    put("qbuf", &query_bytes);
    put("qbuf-free", &free_bytes);
    put("argv-mem", &0);
    put("multi-mem", &session_bytes);
    put("rbs", &output_bytes);
    put("rbp", &output_bytes);
    put("obl", &unsent_bytes);
    put("oll", &0);
    put("omem", &output_bytes);
    put("tot-mem", &(input_bytes + output_bytes));
    let is_stuck = client.is_stuck();
    put("events", &if is_stuck { "rw" } else { "r" });
    put("cmd", &running.or(state.last_command).unwrap_or("NULL"));
    put("user", &client.login.user_name());
    put("redir", &-1);
    put("resp", &session.protocol.number());
    put("lib-name", &state.library_name);
    put("lib-ver", &state.library_version);
    text
}
