//! `SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [ABORT]`.

use idem_engine::Request;
use idem_protocol::command::args::is;
use idem_protocol::command::errors;
use idem_protocol::resp::encode::Reply;

use super::action::ServerAction;
use super::context::Context;
use super::reply::CommandResult;
use crate::shutdown::{ShutdownOptions, ShutdownState};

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
        [false, false, false, false, true] => abort(&mut context.state.shutdown),
        [true, true, ..] | [.., true] => Err(errors::syntax()),
        [_, save, now, force, false] => {
            context.defer(ServerAction::Shutdown(ShutdownOptions { save, now, force }));
            Ok(Reply::Frames(Vec::new()))
        }
    }
}

fn abort<'a>(state: &mut ShutdownState) -> CommandResult<'a> {
    if state.begun {
        Err("ERR The server is already stopping; the shutdown cannot be aborted".into())
    } else if std::mem::take(&mut state.saving) {
        Ok(Reply::Ok)
    } else {
        Err("ERR No shutdown in progress.".into())
    }
}
