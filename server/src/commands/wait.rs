//! The arguments and replies of `WAIT`, `WAITAOF` and `CLIENT DURABILITY`.

use std::time::Duration;

use idem_cluster::role::RoleMachine;
use idem_engine::request::count;
use idem_engine::{Node, Request};
use idem_protocol::Lsn;
use idem_protocol::command::CommandId;
use idem_protocol::command::args::{is, parse_i64};
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::encode::Reply;

use crate::clients::Quorum;
use crate::core::WaitCommand;

// An error starts with the text of Redis, which clients may compare, and ends with one of these ranges.
const LOCAL_RANGE: &str = "numlocal must be 0 or 1";
const REPLICAS_RANGE: &str = "numreplicas must be 0 or more";
const TIMEOUT_RANGE: &str = "use 0 (no limit) or more milliseconds";

/// `WAIT` or `WAITAOF`.
pub(super) fn parse_wait(request: Request<'_>) -> Result<WaitCommand, Text> {
    let number = |index, range| {
        parse_i64(request.arg(index)).ok_or_else(|| format!("{}: {range}", errors::not_an_integer()))
    };
    let is_aof = request.route.spec.id == CommandId::Waitaof;
    let local = match is_aof.then(|| number(1, LOCAL_RANGE)).transpose()? {
        local @ (None | Some(0 | 1)) => local.map(|local| local == 1),
        Some(_) => return Err(format!("ERR value is out of range: {LOCAL_RANGE}").into()),
    };
    let at = 1 + usize::from(is_aof);
    let replicas = match usize::try_from(number(at, REPLICAS_RANGE)?) {
        Err(_) if is_aof => {
            return Err(format!("ERR value is out of range, must be positive: {REPLICAS_RANGE}").into());
        }
        replicas => replicas.unwrap_or(0),
    };
    Ok(WaitCommand {
        quorum: Quorum {
            replicas,
            timeout: parse_timeout(request.arg(at + 1))?,
        },
        local,
    })
}

/// Returns whether the log up to `lsn` is as durable as requested, and the reply with the present counts.
pub(crate) fn check_wait<'a>(
    wait: WaitCommand,
    lsn: Lsn,
    node: &Node,
    role: &RoleMachine,
) -> (bool, Reply<'a>) {
    let replicas = role.count_durable(lsn);
    let is_synced = node.synced() >= lsn;
    let reply = match wait.local {
        None => Reply::Int(count(replicas)),
        Some(_) => Reply::Array(vec![Reply::Int(is_synced.into()), Reply::Int(count(replicas))]),
    };
    (
        replicas >= wait.quorum.replicas && (is_synced || wait.local != Some(true)),
        reply,
    )
}

/// `CLIENT DURABILITY REPLICAS n [TIMEOUT ms]`. Returns `None` for 0 replicas.
pub(super) fn parse_durability(request: Request<'_>) -> Result<Option<Quorum>, Text> {
    let timeout = match request.args.len() {
        4 if is(request.arg(2), "REPLICAS") => None,
        6 if is(request.arg(2), "REPLICAS") && is(request.arg(4), "TIMEOUT") => {
            parse_timeout(request.arg(5))?
        }
        _ => return Err("ERR syntax error; use CLIENT DURABILITY REPLICAS n [TIMEOUT ms]".into()),
    };
    let replicas = parse_i64(request.arg(3)).and_then(|number| usize::try_from(number).ok());
    let replicas =
        replicas.ok_or("ERR value is not an integer or out of range: REPLICAS must be 0 or more")?;
    Ok((replicas > 0).then_some(Quorum { replicas, timeout }))
}

fn parse_timeout(text: &[u8]) -> Result<Option<Duration>, Text> {
    let ms = parse_i64(text)
        .ok_or_else(|| format!("ERR timeout is not an integer or out of range: {TIMEOUT_RANGE}"))?;
    let ms = u64::try_from(ms).map_err(|_| format!("ERR timeout is negative: {TIMEOUT_RANGE}"))?;
    Ok((ms > 0).then(|| Duration::from_millis(ms)))
}
