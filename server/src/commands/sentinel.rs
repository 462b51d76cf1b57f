//! The `SENTINEL` subcommands with which clients find the primary of a cluster or a pair.
//!
//! A node answers only for `cluster-name`. Clients would otherwise follow another cluster that reuses an address.
//!
//! A node that sees no living primary must make the client ask the next node. Each library needs another reply for that:
//!
//! | library | sends | asks the next node after | fails or stays after |
//! |---|---|---|---|
//! | ioredis | `GET-MASTER-ADDR-BY-NAME` | null or an error | |
//! | node-redis | `MASTER` | an error | the flag `s_down` |
//! | redis-py | `MASTERS` | a list without its name | an error |
//! | redis-rs | `ROLE`, then `MASTERS` | an error | a list without its name |

use idem_cluster::role::{Listing, NodeRow, NodeState};
use idem_engine::{Node, Request};
use idem_protocol::command::SubcommandId;
use idem_protocol::resp::encode::Reply;

use super::context::Context;
use super::reply::{CommandResult, text};
use crate::core::figures::replication_offset;

const NO_PRIMARY: &str = "MASTERDOWN This node sees no working primary; ask another node.";

pub(super) fn execute<'a>(request: Request<'a>, context: &mut Context<'_>, node: &Node) -> CommandResult<'a> {
    let Listing { rows, primary, epoch } = listing(context)?;
    let options = context.state.config.options();
    let name = options.cluster_name();
    // Both replies are Sentinel's. The error does not name this cluster, because a client would have no use for it.
    match request.subcommand() {
        Some(SubcommandId::SentinelMasters) => {}
        _ if request.arg(2) == name.as_bytes() => {}
        Some(SubcommandId::SentinelGetMasterAddrByName) => return Ok(Reply::NullArray),
        _ => return Err("ERR No such master with that name".into()),
    }
    let primary = rows.iter().find(|row| Some(row.id) == primary);
    let replicas = || {
        rows.iter()
            .filter(|row| !row.is_witness && row.state != NodeState::Primary)
    };
    let others = || rows.iter().filter(|row| row.id != context.state.role.node_id());
    let master = |primary| {
        let details = vec![
            ("down-after-milliseconds", text(options.member_timeout_ms)),
            ("role-reported", text("master")),
            ("config-epoch", text(epoch)),
            ("num-slaves", text(replicas().count())),
            ("num-other-sentinels", text(others().count())),
            ("quorum", text(rows.len() / 2 + 1)),
            ("failover-timeout", text(options.failover_timeout_ms)),
            ("parallel-syncs", text(replicas().count())),
        ];
        instance(text(name), primary, "master", details)
    };
    let items = match (request.subcommand(), primary) {
        (Some(SubcommandId::SentinelSentinels), _) => others()
            .map(|row| instance(text(row.id), row, "sentinel", Vec::new()))
            .collect(),
        (Some(SubcommandId::SentinelGetMasterAddrByName), None) => return Ok(Reply::NullArray),
        (Some(SubcommandId::SentinelMasters), None) if !is_redis_rs(context) => Vec::new(),
        (_, None) => return Err(NO_PRIMARY.into()),
        (Some(SubcommandId::SentinelGetMasterAddrByName), Some(primary)) => {
            vec![text(&primary.address.host), text(primary.address.port)]
        }
        (Some(SubcommandId::SentinelMaster), Some(primary)) => return Ok(master(primary)),
        (Some(SubcommandId::SentinelMasters), Some(primary)) => vec![master(primary)],
        // REPLICAS and SLAVES remain.
        (_, Some(primary)) => replicas().map(|row| replica(row, primary, node)).collect(),
    };
    Ok(Reply::Array(items))
}

fn listing(context: &Context<'_>) -> Result<Listing, String> {
    context.state.role.listing().ok_or_else(|| {
        let reason = match context.state.config.pair_address() {
            Err(reason) => reason,
            Ok(_) if context.state.phase.is_loading() => "it is loading its data",
            Ok(_) => "it belongs to no cluster and to no pair",
        };
        format!("ERR This server does not name a primary: {reason}")
    })
}

/// The reply to ROLE if redis-rs is checking a Sentinel.
///
/// redis-rs begins each such connection with ROLE and requires `sentinel`. It checks the primary with the same bytes and
/// requires `master`. Only the nodes other than the primary can therefore be its Sentinels.
pub(super) fn role<'a>(context: &Context<'_>, node: &Node) -> Option<Reply<'a>> {
    let is_first_command = context.client.state.borrow().last_command == Some("client|setinfo");
    (context.state.role.answers_discovery() && node.is_replica() && is_first_command && is_redis_rs(context))
        .then(|| {
            let name = context.state.config.options().cluster_name();
            Reply::Array(vec![text("sentinel"), Reply::Array(vec![text(name)])])
        })
}

fn is_redis_rs(context: &Context<'_>) -> bool {
    context.client.state.borrow().library_name.starts_with("redis-rs")
}

fn replica<'a>(row: &NodeRow, primary: &NodeRow, node: &Node) -> Reply<'a> {
    let is_member = row.state == NodeState::Member;
    let details = vec![
        ("role-reported", text("slave")),
        ("master-link-status", text(if is_member { "ok" } else { "err" })),
        ("master-host", text(&primary.address.host)),
        ("master-port", text(primary.address.port)),
        ("slave-priority", text(0)),
        ("slave-repl-offset", text(replication_offset(node, row.durable))),
        ("replica-announced", text(1)),
    ];
    // A node that is catching up may reject reads, so clients must skip it.
    let kind = if row.state == NodeState::Syncing {
        "s_down,slave"
    } else {
        "slave"
    };
    instance(text(&row.address), row, kind, details)
}

/// As in Sentinel, all values are strings.
fn instance<'a>(
    name: Reply<'a>,
    row: &NodeRow,
    kind: &str,
    details: Vec<(&'static str, Reply<'a>)>,
) -> Reply<'a> {
    let flags = match row.state {
        NodeState::Down => format!("s_down,{kind},disconnected"),
        _ => kind.to_owned(),
    };
    let common = [
        ("name", name),
        ("ip", text(&row.address.host)),
        ("port", text(row.address.port)),
        // Tools expect forty characters.
        ("runid", text(format_args!("{}00000000", row.id))),
        ("flags", text(flags)),
    ];
    Reply::fields(common.into_iter().chain(details))
}
