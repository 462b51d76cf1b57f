//! The owner check of a shard.

use idem_engine::{Request, Session};
use idem_protocol::command::errors::Text;
use idem_protocol::command::{self, CommandId};
use idem_protocol::slot::slot;
use idem_shard::Route;

use crate::clients::{Client, Wait};
use crate::core::shards::Sharding;

const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// The error reply, if this node must not run the command. EXEC is checked with the keys of all queued commands.
pub(super) fn refusal(
    request: Request<'_>,
    sharding: &Sharding,
    client: &Client,
    session: &Session,
) -> Result<Option<Text>, Wait> {
    let mut found = None;
    let mut may_write = false;
    let mut is_one_slot = true;
    let mut add = |request: Request<'_>| {
        may_write |= request.may_write();
        for slot in command::keys(request.route.spec, request.args).map(slot) {
            let first = *found.get_or_insert(slot);
            is_one_slot &= slot == first;
        }
    };
    match session
        .queued()
        .filter(|_| request.route.spec.id == CommandId::Exec)
    {
        Some(queue) => queue
            .iter()
            .filter_map(|args| Request::resolve(args, request.now).ok())
            .for_each(add),
        None => add(request),
    }
    let Some(slot) = found else { return Ok(None) };
    if !is_one_slot {
        return Ok(Some(CROSSSLOT.into()));
    }
    match sharding
        .shard
        .route(slot, !may_write && client.state.borrow().reads_from_replica)
    {
        Route::Run => Ok(None),
        Route::Wait => Err(Wait::Pause),
        Route::Moved(node) => {
            let port = node.port(is_tls(client, sharding));
            Ok(Some(format!("MOVED {slot} {}:{port}", node.peer.host).into()))
        }
        Route::Down(error) => Ok(Some(error.into())),
    }
}

/// Whether the client needs the TLS ports of other nodes.
pub(super) fn is_tls(client: &Client, sharding: &Sharding) -> bool {
    client
        .local
        .is_some_and(|local| Some(local.port()) == sharding.ports.tls)
}
