//! `SUBSCRIBE`, `PSUBSCRIBE`, `UNSUBSCRIBE`, `PUNSUBSCRIBE`, `PUBLISH` and `PUBSUB`.
//!
//! The replies reveal no data. A message may announce the publisher's writes, so it is delivered after the commit.
//!
//! A subscription command sends one confirmation per name, or a single error if it is rejected.

use std::collections::BTreeSet;

use idem_engine::request::count;
use idem_engine::{Request, Session, limits};
use idem_protocol::command::args::Glob;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::command::{CommandId, Route, SubcommandId};
use idem_protocol::resp::encode::Reply;
use idem_protocol::resp::{Args, Protocol};

use super::context::Context;
use super::reply::{CommandResult, unknown_arguments};
use crate::core::{ServerAction, State};
use crate::pubsub::{
    MATCHING_STEPS_MAX, PATTERNS_MAX, PubSub, SUBSCRIPTIONS_BYTES_MAX, Subscriber, Topic, backtracking_len,
    steps, subscription_bytes,
};

/// Maximum names per command. Each name causes a confirmation of many times its size.
const NAMES_MAX: usize = 16_384;

/// Maximum message bytes per transaction, counted once per receiver.
const EXEC_MESSAGE_BYTES_MAX: usize = 32 << 20;

/// The bytes charged per message in addition to its channel and payload.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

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

pub(super) fn subscribe<'a>(
    request: Request<'a>,
    context: &mut Context<'_>,
    topic: Topic,
) -> CommandResult<'a> {
    let names = bounded(request.args.tail(1))?;
    let pubsub = &mut context.state.pubsub;
    let subscriber = &mut context.client.state.borrow_mut().subscriber;
    check_subscription_limits(pubsub, subscriber, topic, names)?;
    let frames = names.iter().map(|name| {
        pubsub.subscribe(subscriber, topic, name);
        confirmation(request, Reply::Bulk(name), subscriber)
    });
    Ok(Reply::Frames(frames.collect()))
}

fn check_subscription_limits(
    pubsub: &PubSub,
    subscriber: &Subscriber,
    topic: Topic,
    names: Args<'_>,
) -> Result<(), Text> {
    let is_new = |name: &&[u8]| !pubsub.is_subscribed(subscriber.id, topic, name);
    let (mut bytes, mut patterns) = (subscriber.memory_bytes(), pubsub.pattern_count());
    for name in names.iter().filter(is_new).collect::<BTreeSet<_>>() {
        bytes += subscription_bytes(topic, name);
        if topic == Topic::Pattern {
            patterns += usize::from(!pubsub.has_pattern(limits::pattern(name)?));
        }
    }
    if bytes > SUBSCRIPTIONS_BYTES_MAX {
        return Err(format!(
            "ERR the subscriptions of this connection would take more than {SUBSCRIPTIONS_BYTES_MAX} bytes"
        )
        .into());
    }
    if patterns > PATTERNS_MAX {
        return Err(
            format!("ERR no more than {PATTERNS_MAX} different patterns can be subscribed to").into(),
        );
    }
    Ok(())
}

/// Without names, removes all of the client's channels or patterns. A name that is not subscribed is confirmed too.
pub(super) fn unsubscribe<'a>(
    request: Request<'a>,
    context: &mut Context<'_>,
    topic: Topic,
) -> CommandResult<'a> {
    let pubsub = &mut context.state.pubsub;
    let subscriber = &mut context.client.state.borrow_mut().subscriber;
    let mut names: Vec<_> = bounded(request.args.tail(1))?
        .iter()
        .map(<[u8]>::to_vec)
        .collect();
    if names.is_empty() {
        names.extend(pubsub.names_of(subscriber.id, topic).map(<[u8]>::to_vec));
    }
    if names.is_empty() {
        return Ok(confirmation(request, Reply::Null, subscriber));
    }
    let frames = names.into_iter().map(|name| {
        pubsub.unsubscribe(subscriber, topic, &name);
        confirmation(request, Reply::Owned(name), subscriber)
    });
    Ok(Reply::Frames(frames.collect()))
}

fn confirmation<'a>(request: Request<'_>, name: Reply<'a>, subscriber: &Subscriber) -> Reply<'a> {
    let kind = Reply::text(request.route.spec.name);
    Reply::Push(vec![kind, name, Reply::Int(count(subscriber.len()))])
}

pub(super) fn publish<'a>(request: Request<'a>, state: &mut State) -> CommandResult<'a> {
    let (channel, message) = (request.arg(1), request.arg(2));
    // All PUBLISH commands of a transaction share one matching budget.
    let earlier_steps = state.exec_usage.as_ref().map_or(0, |usage| usage.matching_steps);
    let steps = state.pubsub.matching_steps(channel).saturating_add(earlier_steps);
    if steps > MATCHING_STEPS_MAX {
        return Err("ERR the channel's name is too long for the patterns that are subscribed to".into());
    }
    let (publication, receivers) = state.pubsub.publication(channel, message);
    if let Some(usage) = &mut state.exec_usage {
        usage.matching_steps = steps;
        let bytes = receivers.saturating_mul(MESSAGE_OVERHEAD_BYTES + channel.len() + message.len());
        if bytes > EXEC_MESSAGE_BYTES_MAX - usage.message_bytes {
            return Err(
                "ERR transaction messages exceed 32 MiB over all receivers; message not published".into(),
            );
        }
        usage.message_bytes += bytes;
    }
    state.actions.extend(publication.map(ServerAction::Publish));
    Ok(Reply::Int(count(receivers)))
}

/// `PUBSUB CHANNELS`, `NUMSUB` and `NUMPAT`.
pub(super) fn inspect<'a>(request: Request<'a>, pubsub: &'a PubSub) -> CommandResult<'a> {
    let reply = match request.subcommand() {
        Some(SubcommandId::PubsubChannels) => match (request.args.get(2), request.args.len()) {
            (None, _) => Reply::Bulks(pubsub.channels().collect()),
            (Some(pattern), 3) => matching(pubsub, limits::pattern(pattern)?)?,
            _ => return Err(unknown_arguments(request)),
        },
        Some(SubcommandId::PubsubNumsub) => {
            let names = bounded(request.args.tail(2))?;
            let pairs = names
                .iter()
                .flat_map(|name| [Reply::Bulk(name), Reply::Int(count(pubsub.subscribers(name)))]);
            // A flat array in both protocols, as in Redis.
            Reply::Array(pairs.collect())
        }
        Some(SubcommandId::PubsubNumpat) => Reply::Int(count(pubsub.pattern_count())),
        _ => return Err(errors::syntax()),
    };
    Ok(reply)
}

/// The channels that match `pattern`, or an error if matching would block other clients for too long.
fn matching<'a>(pubsub: &'a PubSub, pattern: &[u8]) -> Result<Reply<'a>, Text> {
    let (glob, units) = (Glob::new(pattern, false), backtracking_len(pattern));
    let (mut found, mut total) = (Vec::new(), 0_usize);
    for name in pubsub.channels() {
        total = total.saturating_add(steps(name.len(), units));
        if total > MATCHING_STEPS_MAX {
            return Err("ERR the pattern is too long for the channels that are subscribed to".into());
        }
        if glob.matches(name) {
            found.push(name);
        }
    }
    Ok(Reply::Bulks(found.into()))
}

fn bounded(names: Args<'_>) -> Result<Args<'_>, Text> {
    if names.len() > NAMES_MAX {
        return Err(format!("ERR more than {NAMES_MAX} names in one call, send several").into());
    }
    Ok(names)
}
