//! `SHARDS`: the commands behind `idemctl shards`.

use idem_engine::{Node, Request};
use idem_protocol::command::SubcommandId;
use idem_protocol::resp::encode::Reply;
use idem_protocol::shard::{Layout, ShardId};
use idem_shard::{NodeRow, Request as ShardRequest};

use super::context::Context;
use super::reply::{CommandResult, int, text};
use crate::core::ServerAction;
use crate::core::shards::Sharding;

/// A change encodes no reply. The connection replies when the shard has committed it.
pub(super) fn execute<'a>(request: Request<'a>, context: &mut Context<'_>, node: &Node) -> CommandResult<'a> {
    let sharding = context.sharding()?;
    let word = |index| str::from_utf8(request.arg(index)).unwrap_or_default();
    let layout =
        || Layout::decode(request.arg(2)).map_err(|error| format!("ERR the layout is invalid: {error}"));
    let id = || word(2).parse::<ShardId>().map_err(|error| format!("ERR {error}"));
    let change = match request.subcommand() {
        Some(SubcommandId::ShardsAdopt) => ShardRequest::Adopt(id()?),
        Some(SubcommandId::ShardsCreate) => ShardRequest::Create(layout()?),
        Some(SubcommandId::ShardsMerge) => ShardRequest::Merge(layout()?),
        Some(SubcommandId::ShardsMove) => {
            ShardRequest::Move(id()?, word(3).parse().map_err(|error| format!("ERR {error}"))?)
        }
        _ => return Ok(state(sharding, node)),
    };
    context.defer(ServerAction::ChangeShard(change));
    Ok(Reply::Frames(Vec::new()))
}

fn state<'a>(sharding: &Sharding, node: &Node) -> Reply<'a> {
    let shard = &sharding.shard;
    let hint = shard.hint();
    let keyspace = node.keyspace();
    let machine = shard.machine();
    let alone = (!shard.nodes().is_empty()).then(|| {
        let mut bytes = Vec::new();
        Layout::new(vec![(hint.shard, shard.nodes().to_vec())]).encode(&mut bytes);
        Reply::Owned(bytes)
    });
    let unreachable = shard
        .rows()
        .into_iter()
        .filter(|row| !row.nodes[0].is_serving)
        .map(|row| {
            let NodeRow { peer, failure, .. } = &row.nodes[0];
            (
                text(row.id),
                text(format!(
                    "{peer}: {}",
                    failure.as_deref().unwrap_or("it does not serve as the primary")
                )),
            )
        });
    let fields = [
        ("shard", text(hint.shard)),
        ("serving", int((hint.is_serving && machine.is_primary()).into())),
        ("committed", int(machine.is_committed().into())),
        ("alone", alone.unwrap_or(Reply::Null)),
        (
            "record",
            machine
                .record()
                .map_or(Reply::Null, |record| Reply::Owned(record.encode())),
        ),
        ("keys", int(keyspace.owned_len(0))),
        ("foreign_keys", int(keyspace.foreign_len())),
        ("progress", int(shard.progress(node))),
        ("failure", shard.last_failure().map_or(Reply::Null, text)),
        (
            "expected_shard",
            sharding.subscriptions.expected_shard().map_or(Reply::Null, text),
        ),
        ("unreachable", Reply::Map(unreachable.collect())),
    ];
    Reply::fields(fields)
}
