//! `SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [ABORT]`.

use idem_engine::Request;
use idem_protocol::command::args::is;
use idem_protocol::command::errors;
use idem_protocol::resp::encode::Reply;

use super::admission::LOADING;
use super::context::Context;
use super::reply::CommandResult;
use crate::core::{ServerAction, ShutdownOptions};

/// As in Redis, a successful shutdown has no reply.
pub(super) fn execute<'a>(request: Request<'a>, context: &mut Context<'_>) -> CommandResult<'a> {
    let mut given = [false; 5];
    for index in 1..request.args.len() {
        let position = ["NOSAVE", "SAVE", "NOW", "FORCE", "ABORT"]
            .iter()
            .position(|word| is(request.arg(index), word));
        given[position.ok_or_else(errors::syntax)?] = true;
    }
    match given {
        [false, false, false, false, true] => Ok(context.state.shutdown.abort().map(|()| Reply::Ok)?),
        [true, true, ..] | [.., true] => Err(errors::syntax()),
        [_, true, ..] if context.state.phase.is_loading() => Err(LOADING.into()),
        [_, save, now, force, false] => {
            context.defer(ServerAction::Shutdown(ShutdownOptions { save, now, force }));
            Ok(Reply::Frames(Vec::new()))
        }
    }
}
