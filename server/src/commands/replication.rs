//! `REPLICAOF`, `ROLE`, `REPLICAS` and `IDEMREPL`.

use idem_cluster::role::{ConnectedReplica, ControlChange, LinkState, RoleMachine, SyncChange, Upstream};
use idem_engine::{Node, Request};
use idem_protocol::command::args::is;
use idem_protocol::command::errors;
use idem_protocol::resp::encode::Reply;
use idem_replica::Address;

use super::context::Context;
use super::reply::{CommandResult, int, text};
use crate::core::figures::{log_position, replication_offset, shown_primary};
use crate::core::{LongDowntime, ServerAction, State};
use crate::os::clock::boot_time;
use crate::replication::is_own_address;

const MANAGED_BY_CLUSTER: &str = "ERR REPLICAOF and SLAVEOF are not allowed on a cluster node. The cluster elects its own \
    primary, and a real Sentinel must not manage a cluster. FAILOVER moves the primary.";

const NOT_COUNTED: &str = "ERR The replica was not promoted: its primary does not count it, so it may be missing records that clients \
    have seen, and their operations would run again. `idemctl status` with the addresses of all servers names the next step. \
    REPLICAOF NO ONE FORCE accepts the risk.";

/// Stores the role before the reply.
pub(super) fn replicaof<'a>(
    request: Request<'a>,
    context: &mut Context<'_>,
    node: &Node,
) -> CommandResult<'a> {
    if context.cluster().is_ok() {
        return Err(MANAGED_BY_CLUSTER.into());
    } else if context.sharding().is_ok() {
        return Err(
            "ERR REPLICAOF is not allowed on a shard, because it could undo the move of a slot".into(),
        );
    }
    let primary = if is(request.arg(1), "NO") && is(request.arg(2), "ONE") {
        None
    } else {
        let [host, port] = [1, 2].map(|index| String::from_utf8_lossy(request.arg(index)));
        let address = Address::new(&host, &port).map_err(|error| format!("ERR {error}"))?;
        if is_own_address(
            &address,
            context.state.config.options(),
            context.state.stats.identity().tcp_port,
        ) {
            return Err(format!("ERR {address} is this node; a node cannot replicate itself").into());
        }
        Some(address)
    };
    let is_switch = match request.args.len() {
        3 if primary.is_none() && context.state.role.is_promotion_risky() => return Err(NOT_COUNTED.into()),
        3 => false,
        4 if primary.is_none() && is(request.arg(3), "FORCE") => false,
        4 if primary.is_none() && is(request.arg(3), "SINGLE") => return become_single(context, node),
        5 if is(request.arg(3), "AT") => true,
        _ => return Err(errors::syntax()),
    };
    if is_switch {
        check_switch(request.arg(4), primary.is_none(), &context.state.role, node)?;
    }
    if primary.is_none() {
        check_clock(context.state, node)?;
    }
    let State { role, control, .. } = &*context.state;
    if primary.is_none() && role.is_replica_unwritable() {
        return Err(
            "MISCONF Log disk is full; the replica was not promoted. Free disk space and retry.".into(),
        );
    }
    let (change, action) = match primary {
        None if is_switch => (ControlChange::LosslessPromotion, ServerAction::PromoteWithoutLoss),
        primary => (
            role.replica_of(primary.as_ref()),
            ServerAction::SetPrimary(primary),
        ),
    };
    control.store(&change).map_err(|error| {
        format!("ERR cannot store the role: {error}; repeat the command before the next restart")
    })?;
    context.defer(action);
    Ok(Reply::Ok)
}

/// Makes a primary forget that it belongs to a pair.
fn become_single<'a>(context: &mut Context<'_>, node: &Node) -> CommandResult<'a> {
    if node.is_replica() {
        return Err("ERR Only a primary can become a single server; promote this replica first".into());
    }
    if let Some(number @ 1..) = context.state.config.sync_replicas_at_start() {
        return Err(format!(
            "ERR The server was started with sync-replicas {number}; remove that option, restart the server, and repeat the command"
        )
        .into());
    }
    // Such a replica would raise the number again when it next catches up.
    if !context.state.role.live_replicas().is_empty() {
        return Err(
            "ERR A replica still follows this primary; stop it for good, and repeat the command".into(),
        );
    }
    context.defer(ServerAction::SyncReplicas(SyncChange::Single));
    Ok(Reply::Ok)
}

/// The conditions of `AT position`. `idemctl/src/cmd/failover/pair.rs` gives the reason for each.
fn check_switch(position: &[u8], is_promotion: bool, role: &RoleMachine, node: &Node) -> Result<(), String> {
    let own = log_position(node);
    let problem = if position != own.as_bytes() {
        format!("the log ends at {own}")
    } else if node.synced() < node.appended() {
        "the end of the log is not synced yet".to_owned()
    } else if role.expects_acks(node.appended()) {
        "the last replies still wait for their acks".to_owned()
    } else if !is_promotion && node.is_replica() {
        "this server is not a primary".to_owned()
    } else if is_promotion && role.upstream().is_none() {
        "this server is not a replica".to_owned()
    } else if is_promotion && role.has_begun(node.epoch()) {
        "this server was the last primary, and its successor may have been promoted".to_owned()
    } else {
        return Ok(());
    };
    Err(format!(
        "ERR The role was not changed: {problem}. Use `idemctl failover` for a switch."
    ))
}

/// Refuses a promotion if the clock is implausible, and no primary has set it since the start.
fn check_clock(state: &State, node: &Node) -> Result<(), String> {
    let options = state.config.options();
    let downtime = LongDowntime::detect(&state.clock, node.log_time(), options.max_downtime);
    let Some(downtime) = downtime.filter(|_| state.role.doubts_clock()) else {
        return Ok(());
    };
    let storage = state.index.as_ref().expect("the log is open").storage();
    let is_confirmed = options
        .confirm_date
        .is_some_and(|date| downtime.is_confirmed_by(date));
    if is_confirmed || !downtime.affects_record(node, storage) {
        return Ok(());
    }
    Err(format!(
        "ERR The replica was not promoted: {downtime}. Correct the system clock, and restart the replica. If the clock \
         is right, confirm today's UTC date with CONFIG SET confirm-date YYYY-MM-DD or --confirm-date, and retry."
    ))
}

pub(super) fn role<'a>(context: &Context<'_>, node: &Node) -> Reply<'a> {
    let role = &context.state.role;
    let offset = int(replication_offset(node, node.appended()));
    if !node.is_replica() {
        let replicas = role.replicas().filter(|replica| !replica.is_copying);
        let entry = |ConnectedReplica { address, durable, .. }: &ConnectedReplica| {
            Reply::Array(vec![
                text(&address.host),
                text(address.port),
                text(replication_offset(node, *durable)),
            ])
        };
        return Reply::Array(vec![
            text("master"),
            offset,
            Reply::Array(replicas.map(entry).collect()),
        ]);
    }
    let state = match role.upstream().map_or(LinkState::Down, Upstream::state) {
        LinkState::Down => "connect",
        LinkState::Connecting => "connecting",
        LinkState::Copying => "sync",
        LinkState::Up => "connected",
    };
    let Address { host, port } = shown_primary(role);
    Reply::Array(vec![
        text("slave"),
        text(host),
        int(port.into()),
        text(state),
        offset,
    ])
}

pub(super) fn replicas<'a>(context: &Context<'_>, node: &Node) -> Reply<'a> {
    let entry = |replica: &ConnectedReplica| {
        let silent_ms =
            u64::try_from(boot_time().saturating_sub(replica.last_contact).as_millis()).unwrap_or(u64::MAX);
        Reply::fields([
            ("id", text(replica.node)),
            ("address", text(&replica.address)),
            (
                "state",
                text(if replica.is_copying { "copying" } else { "online" }),
            ),
            ("durable_lsn", int(replica.durable.get())),
            ("lag_bytes", int(node.appended().bytes_since(replica.durable))),
            ("last_contact_ms", int(silent_ms)),
        ])
    };
    Reply::Array(context.state.role.replicas().map(entry).collect())
}

pub(super) fn idemrepl<'a>(request: Request<'a>, context: &mut Context<'_>) -> CommandResult<'a> {
    if request.arg(1) != b"1" {
        return Err("ERR unsupported link version; this server supports version 1".into());
    }
    let role = &context.state.role;
    role.check_link_limit().map_err(|error| format!("ERR {error}"))?;
    context.defer(ServerAction::StartLink);
    Ok(Reply::Ok)
}
