//! `SHUTDOWN [NOSAVE] [NOW] [FORCE]`.

use idem_engine::Request;
use idem_protocol::command::args::is;
use idem_protocol::command::errors;
use idem_protocol::resp::encode::Reply;

use super::context::Context;
use super::reply::CommandResult;
use crate::core::ServerAction;

const NO_SAVE: &str = "ERR SHUTDOWN takes no snapshot and cannot be aborted; for a snapshot, send SAVE first";

/// As in Redis, a successful shutdown has no reply.
pub(super) fn execute<'a>(request: Request<'a>, context: &mut Context<'_>) -> CommandResult<'a> {
    let mut now = false;
    for word in request.args.tail(1).iter() {
        match word {
            _ if is(word, "NOW") => now = true,
            // Every shutdown has these properties: it takes no snapshot, and no error cancels it.
            _ if is(word, "NOSAVE") || is(word, "FORCE") => {}
            _ if is(word, "SAVE") || is(word, "ABORT") => return Err(NO_SAVE.into()),
            _ => return Err(errors::syntax()),
        }
    }
    context.defer(ServerAction::Shutdown { now });
    Ok(Reply::Frames(Vec::new()))
}
