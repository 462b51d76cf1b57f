//! `SUBSCRIBE`, `PSUBSCRIBE`, `UNSUBSCRIBE` and `PUNSUBSCRIBE`.
//!
//! A command sends one confirmation per name, or a single error if it is rejected.

use std::collections::BTreeSet;

use idem_engine::request::count;
use idem_engine::{Request, Session};
use idem_protocol::command::errors::Text;
use idem_protocol::command::{CommandId, Route};
use idem_protocol::resp::Protocol;
use idem_protocol::resp::encode::Reply;

use super::reply::CommandResult;
use crate::clients::Client;
use crate::pubsub::{NAME_BYTES_MAX, SUBSCRIPTIONS_MAX, Subscriber, Topic};

/// Rejects most commands from a RESP2 subscriber, which could not tell their replies from messages.
#[inline]
pub(super) fn check_allowed(route: Route, session: &Session) -> Result<(), Text> {
    if !session.subscribed
        || session.protocol != Protocol::Resp2
        || route.spec.has_many_replies()
        || matches!(
            route.spec.id,
            CommandId::Ping | CommandId::Quit | CommandId::Reset
        )
    {
        return Ok(());
    }
    let allowed = "(P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET";
    let name = route.full_name();
    Err(format!("ERR Can't execute '{name}': only {allowed} are allowed in this context").into())
}

pub(super) fn subscribe<'a>(request: Request<'a>, client: &Client, topic: Topic) -> CommandResult<'a> {
    let names = request.args.tail(1);
    let subscriber = &mut client.state.borrow_mut().subscriber;
    check_count(names.len())?;
    let all = BTreeSet::from_iter(subscriber.names(topic).chain(names.iter()));
    check_count(subscriber.len() - subscriber.names(topic).count() + all.len())?;
    if names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
        return Err(format!("ERR a channel or pattern can have at most {NAME_BYTES_MAX} bytes").into());
    }
    let mut frames = Vec::new();
    for name in names.iter() {
        subscriber.subscribe(topic, name);
        frames.push(confirmation(request, Reply::Bulk(name), subscriber));
    }
    Ok(Reply::Frames(frames))
}

/// Without names, removes all of the client's channels or patterns. A name that is not subscribed is confirmed too.
pub(super) fn unsubscribe<'a>(request: Request<'a>, client: &Client, topic: Topic) -> CommandResult<'a> {
    let names = request.args.tail(1);
    let subscriber = &mut client.state.borrow_mut().subscriber;
    check_count(names.len())?;
    let mut names: Vec<_> = names.iter().map(<[u8]>::to_vec).collect();
    if names.is_empty() {
        names.extend(subscriber.names(topic).map(<[u8]>::to_vec));
    }
    if names.is_empty() {
        return Ok(confirmation(request, Reply::Null, subscriber));
    }
    let mut frames = Vec::new();
    for name in names {
        subscriber.unsubscribe(topic, &name);
        frames.push(confirmation(request, Reply::Owned(name), subscriber));
    }
    Ok(Reply::Frames(frames))
}

fn check_count(subscriptions: usize) -> Result<(), Text> {
    if subscriptions > SUBSCRIPTIONS_MAX {
        return Err(format!("ERR a connection can have at most {SUBSCRIPTIONS_MAX} subscriptions").into());
    }
    Ok(())
}

fn confirmation<'a>(request: Request<'_>, name: Reply<'a>, subscriber: &Subscriber) -> Reply<'a> {
    let kind = Reply::text(request.route.spec.name);
    Reply::Push(vec![kind, name, Reply::Int(count(subscriber.len()))])
}
