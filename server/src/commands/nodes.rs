//! `NODES` and `FAILOVER`.

use idem_cluster::register::{Problem, Register, VoterChange};
use idem_cluster::role::{Change, NodeRow, NodeState};
use idem_engine::Request;
use idem_protocol::NodeId;
use idem_protocol::command::SubcommandId;
use idem_protocol::command::args::is;
use idem_protocol::resp::encode::Reply;
use idem_replica::Address;

use super::context::Context;
use super::reply::{CommandResult, int, text};
use crate::core::ServerAction;

/// `NODES`, `NODES ADD host:port` and `NODES REMOVE id`.
pub(super) fn execute<'a>(request: Request<'a>, context: &mut Context<'_>) -> CommandResult<'a> {
    let overview = context.cluster()?;
    let argument = str::from_utf8(request.arg(2)).unwrap_or_default();
    let change = match request.subcommand() {
        Some(SubcommandId::NodesAdd) => {
            VoterChange::Add(argument.parse().map_err(|error| format!("ERR {error}"))?)
        }
        Some(SubcommandId::NodesRemove) => {
            let id = argument
                .parse()
                .map_err(|_| "ERR a node id has 32 hexadecimal digits; NODES lists the ids")?;
            check_no_repair_needs(id, &overview.rows())?;
            VoterChange::Remove(id)
        }
        _ => {
            let register = &overview.topology().register;
            return Ok(Reply::Array(
                overview.rows().iter().map(|row| entry(row, register)).collect(),
            ));
        }
    };
    Ok(defer(Change::Voters(change), context))
}

/// A running data node may have the last intact copy of a result that another node repairs.
fn check_no_repair_needs(id: NodeId, rows: &[NodeRow]) -> Result<(), String> {
    let mut running = rows
        .iter()
        .filter(|row| !row.is_witness && row.state != NodeState::Down);
    let is_source = running.clone().any(|row| row.id == id);
    let is_damaged = |row: &NodeRow| {
        row.status
            .is_some_and(|status| status.problem == Some(Problem::Damaged))
    };
    match running.find(|row| is_source && row.id != id && is_damaged(row)) {
        Some(row) => Err(format!(
            "ERR {} repairs a damaged file, and may need this node; nothing was changed. Wait until its health is ok, \
             or stop the node first to remove it anyway",
            row.address
        )),
        None => Ok(()),
    }
}

/// `FAILOVER [TO host port | FORCE]`.
pub(super) fn failover<'a>(request: Request<'a>, context: &mut Context<'_>) -> CommandResult<'a> {
    let overview = context.cluster()?;
    let target = match request.args.len() {
        1 => None,
        2 if is(request.arg(1), "FORCE") => return Ok(defer(Change::Force, context)),
        4 if is(request.arg(1), "TO") => {
            let [host, port] = [2, 3].map(|index| str::from_utf8(request.arg(index)).unwrap_or_default());
            let address = Address::new(host, port).map_err(|error| format!("ERR {error}"))?;
            // A replaced node shares its address with its successor for a short time.
            let rows = overview.rows().into_iter().filter(|row| row.address == address);
            let row = rows.min_by_key(|row| (row.silent_for.is_none(), row.silent_for));
            let unknown =
                || format!("ERR {address} is not a node of this cluster; NODES lists the addresses");
            Some(row.ok_or_else(unknown)?.id)
        }
        _ => return Err("ERR syntax error; use FAILOVER [TO host port | FORCE]".into()),
    };
    Ok(defer(Change::Switchover(target), context))
}

/// Encodes no reply. The connection replies when the change has ended.
fn defer<'a>(change: Change, context: &mut Context<'_>) -> Reply<'a> {
    context.defer(ServerAction::ChangeCluster(change));
    Reply::Frames(Vec::new())
}

fn entry<'a>(row: &NodeRow, register: &Register) -> Reply<'a> {
    let silent_ms = row.silent_for.and_then(|age| i64::try_from(age.as_millis()).ok());
    Reply::fields([
        ("id", text(row.id)),
        ("address", text(&row.address)),
        ("kind", text(if row.is_witness { "witness" } else { "data" })),
        ("state", text(row.state.name())),
        ("durable_lsn", int(row.durable.get())),
        ("last_contact_ms", Reply::Int(silent_ms.unwrap_or(-1))),
        ("member", int(register.members.contains(&row.id).into())),
        ("epoch", int(register.epoch)),
        ("version", int(register.version)),
        (
            "health",
            text(row.status.map_or("unknown", |status| status.health())),
        ),
    ])
}
