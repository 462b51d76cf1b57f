//! Decides whether a command runs now, waits, or gets an error before the engine sees it.

use idem_cluster::role::{Access, Admission};
use idem_engine::{Node, Request, Session};
use idem_protocol::command::errors::Text;
use idem_protocol::command::{CommandId, Flags, SubcommandId};

use super::access::{self, Moment};
use super::context::Context;
use super::{pubsub, routing};
use crate::clients::Wait;

const LOADING: &str = "LOADING The server is loading its data; the command was not executed. Retry later.";

/// The error reply, if the command must not run. Permissions come first, because the other errors reveal the node's state.
#[inline]
pub(super) fn refusal(
    request: Request<'_>,
    context: &mut Context<'_>,
    session: &mut Session,
    node: &Node,
) -> Result<Option<Text>, Wait> {
    if let Err(error) = access::check(request, context, session, Moment::Arrival) {
        return Ok(Some(error));
    }
    // QUIT and RESET end the transaction.
    if session.queued().is_some()
        && !request.is_for_engine()
        && !matches!(request.route.spec.id, CommandId::Quit | CommandId::Reset)
    {
        return Ok(Some(not_in_transaction(request)));
    }
    let state = &context.state;
    if state.phase.is_loading() && !runs_while_loading(request) {
        if request.route.spec.id == CommandId::Watch {
            session.note_refused_watch();
        }
        return Ok(Some(LOADING.into()));
    }
    if state.pause.blocks(request.route, session, request.now) {
        return Err(Wait::Pause);
    }
    if let Some(sharding) = &state.sharding
        && let Some(error) = routing::refusal(request, sharding, context.client, session)?
    {
        if request.route.spec.id == CommandId::Watch {
            session.note_refused_watch();
        }
        return Ok(Some(error));
    }
    if state.role.limits_commands()
        && let Some(access) = access_of(request)
    {
        match state.role.admit(access, node.appended()) {
            Admission::Run => {}
            Admission::Pause => return Err(Wait::Pause),
            Admission::Refuse(error) => return Ok(Some(error.into())),
        }
    }
    Ok(pubsub::check_allowed(request.route, session).err())
}

#[cold]
fn not_in_transaction(request: Request<'_>) -> Text {
    let name = request.route.full_name();
    format!("ERR Command not allowed inside a transaction; send '{name}' before MULTI or after EXEC").into()
}

/// The commands with which libraries set up a connection, and those that report or stop the load. None of them uses the
/// data, the links or the disk, and none changes state that the next run has already copied.
#[cold]
fn runs_while_loading(request: Request<'_>) -> bool {
    use CommandId::{
        Auth, Client, Command, Config, Discard, Hello, Info, Multi, Quit, Reset, Select, Shutdown,
    };
    match request.route.spec.id {
        Auth | Command | Hello | Info | Quit | Reset | Select | Shutdown => true,
        // If the load ended behind a refused MULTI, the rest of a pipelined transaction would run as single commands.
        Multi | Discard => true,
        // A pause would refer to a clock that the load replaces.
        Client => !matches!(
            request.subcommand(),
            Some(SubcommandId::ClientKill | SubcommandId::ClientPause)
        ),
        Config => request.subcommand() == Some(SubcommandId::ConfigGet),
        _ => false,
    }
}

/// Whether the command reads or writes keys.
#[inline]
pub(super) fn uses_data(request: Request<'_>) -> bool {
    request
        .route
        .flags()
        .intersects(Flags::WRITE.with(Flags::READONLY))
}

/// `None` for a command that reveals no data.
fn access_of(request: Request<'_>) -> Option<Access> {
    if request.route.spec.id == CommandId::Exec {
        Some(Access::Transaction)
    } else if !uses_data(request) {
        None
    } else if request.may_write() {
        Some(Access::Write)
    } else {
        Some(Access::Read)
    }
}
