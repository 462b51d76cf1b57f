//! `CLUSTER`, `READONLY`, `READWRITE` and `ASKING`: the part of Redis Cluster that clients use.

use std::fmt::Write;

use idem_engine::{Node, Request};
use idem_protocol::NodeId;
use idem_protocol::command::args::parse_u64;
use idem_protocol::command::{CommandId, SubcommandId, docs};
use idem_protocol::resp::encode::Reply;
use idem_protocol::shard::SlotSet;
use idem_protocol::slot::{SLOT_COUNT, slot};
use idem_shard::{NodeRow, ShardRow};

use super::context::Context;
use super::reply::{CommandResult, int, text};
use super::routing::is_tls;

pub(super) fn execute<'a>(request: Request<'a>, context: &Context<'_>, node: &Node) -> CommandResult<'a> {
    let sharding = context.sharding()?;
    let shard = &sharding.shard;
    let is_tls = is_tls(context.client, sharding);
    let Some(subcommand) = request.route.subcommand else {
        // No shard sends ASK, so ASKING has no effect.
        if request.route.spec.id != CommandId::Asking {
            context.client.state.borrow_mut().reads_from_replica =
                request.route.spec.id == CommandId::Readonly;
        }
        return Ok(Reply::Ok);
    };
    Ok(match subcommand.id {
        SubcommandId::ClusterCountkeysinslot => {
            let slot = parse_u64(request.arg(2)).and_then(|slot| u16::try_from(slot).ok());
            let slot = slot.filter(|slot| *slot < SLOT_COUNT).ok_or("ERR Invalid slot")?;
            let owned = node
                .keyspace()
                .ownership()
                .map(|record| record.owned.within(&SlotSet::from_iter([slot])));
            int(node.keyspace().keys_in(&owned.unwrap_or_default()))
        }
        SubcommandId::ClusterInfo => Reply::Verbatim(info(&shard.rows())),
        SubcommandId::ClusterKeyslot => int(slot(request.arg(2)).into()),
        SubcommandId::ClusterMyid => text(long_id(shard.hint().node)),
        SubcommandId::ClusterMyshardid => text(shard.hint().shard),
        // A client that got this node's map would stay here, although another node may be the primary.
        SubcommandId::ClusterNodes | SubcommandId::ClusterShards | SubcommandId::ClusterSlots
            if shard.machine().is_primary() && !shard.hint().is_serving =>
        {
            return Err("CLUSTERDOWN This primary is cut off from its cluster; ask another node".into());
        }
        SubcommandId::ClusterNodes => Reply::Verbatim(nodes(&shard.rows(), is_tls)),
        SubcommandId::ClusterShards => Reply::Array(shard.rows().iter().map(shard_entry).collect()),
        SubcommandId::ClusterSlots => slots(&shard.rows(), is_tls),
        // `ClusterHelp` is the only other subcommand.
        _ => docs::help_reply(request.route.spec),
    })
}

/// Clients expect Redis's 40 digits.
fn long_id(id: NodeId) -> String {
    format!("{id}00000000")
}

/// ioredis waits while the state is `fail`, so one shard that serves is enough for `ok`.
fn info(rows: &[ShardRow]) -> String {
    let count = |wanted: fn(&ShardRow) -> bool| {
        rows.iter()
            .filter(|row| wanted(row))
            .map(|row| row.slots.len())
            .sum()
    };
    let (assigned, served): (usize, usize) = (count(|_| true), count(|row| row.nodes[0].is_serving));
    let own = rows
        .iter()
        .find(|row| row.nodes.iter().any(|node| node.is_myself));
    let fields = [
        ("state", if served > 0 { "ok" } else { "fail" }.to_owned()),
        ("slots_assigned", assigned.to_string()),
        ("slots_ok", served.to_string()),
        ("slots_pfail", "0".to_owned()),
        ("slots_fail", (assigned - served).to_string()),
        (
            "known_nodes",
            rows.iter().map(|row| row.nodes.len()).sum::<usize>().to_string(),
        ),
        (
            "size",
            rows.iter()
                .filter(|row| !row.slots.is_empty())
                .count()
                .to_string(),
        ),
        (
            "current_epoch",
            rows.iter().map(|row| row.version).max().unwrap_or(0).to_string(),
        ),
        ("my_epoch", own.map_or(0, |row| row.version).to_string()),
    ];
    fields
        .map(|(name, value)| format!("cluster_{name}:{value}\r\n"))
        .concat()
}

fn nodes(rows: &[ShardRow], is_tls: bool) -> String {
    let mut out = String::new();
    for row in rows {
        for (index, node) in row.nodes.iter().enumerate() {
            let myself = if node.is_myself { "myself," } else { "" };
            let (fail, link) = node
                .failure
                .as_ref()
                .map_or(("", "connected"), |_| (",fail", "disconnected"));
            let (role, primary, slots) = match index {
                0 if row.slots.is_empty() => ("master", "-".to_owned(), String::new()),
                0 => (
                    "master",
                    "-".to_owned(),
                    format!(" {}", row.slots).replace(',', " "),
                ),
                _ => ("slave", long_id(row.nodes[0].id), String::new()),
            };
            let id = long_id(node.id);
            let peer = &node.peer;
            let port = node.port(is_tls);
            let version = row.version;
            let address = format!("{}:{port}@{}", peer.host, peer.peer_port);
            // Writing to a string cannot fail.
            let _ = writeln!(
                out,
                "{id} {address} {myself}{role}{fail} {primary} 0 0 {version} {link}{slots}"
            );
        }
    }
    out
}

/// A primary that is down stays in the reply, because clients reject a map with holes.
fn slots<'a>(rows: &[ShardRow], is_tls: bool) -> Reply<'a> {
    let mut ranges = Vec::from_iter(
        rows.iter()
            .flat_map(|row| row.slots.ranges().map(move |range| (range, row))),
    );
    ranges.sort_by_key(|(range, _)| *range.start());
    let entries = ranges.into_iter().map(|(range, row)| {
        let replicas = row.nodes[1..].iter().filter(|node| node.failure.is_none());
        let nodes = row.nodes[..1].iter().chain(replicas).map(|node| {
            let (host, port) = (text(&node.peer.host), int(node.port(is_tls).into()));
            Reply::Array(vec![host, port, text(long_id(node.id)), Reply::Map(Vec::new())])
        });
        let ends = [*range.start(), *range.end()].map(|slot| int(slot.into()));
        Reply::Array(ends.into_iter().chain(nodes).collect())
    });
    Reply::Array(entries.collect())
}

fn shard_entry<'a>(row: &ShardRow) -> Reply<'a> {
    let ends = row
        .slots
        .ranges()
        .flat_map(|range| [*range.start(), *range.end()]);
    let nodes = row
        .nodes
        .iter()
        .enumerate()
        .map(|(index, node)| node_entry(node, index == 0));
    Reply::fields([
        ("slots", Reply::Array(ends.map(|slot| int(slot.into())).collect())),
        ("nodes", Reply::Array(nodes.collect())),
    ])
}

fn node_entry<'a>(node: &NodeRow, is_primary: bool) -> Reply<'a> {
    let mut fields = vec![("id", text(long_id(node.id)))];
    // A node that has sent no hint has only its announced port.
    let ports = match [node.plain_port, node.tls_port] {
        [0, 0] => [node.peer.port; 2],
        ports => ports,
    };
    let open = ["port", "tls-port"]
        .into_iter()
        .zip(ports)
        .filter(|(_, port)| *port != 0);
    fields.extend(open.map(|(name, port)| (name, int(port.into()))));
    fields.extend([
        ("ip", text(&node.peer.host)),
        ("endpoint", text(&node.peer.host)),
        ("role", text(if is_primary { "master" } else { "replica" })),
        ("replication-offset", int(0)),
        (
            "health",
            text(if node.failure.is_none() { "online" } else { "fail" }),
        ),
    ]);
    Reply::fields(fields)
}
