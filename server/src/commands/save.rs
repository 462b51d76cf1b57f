//! `SAVE`, `BGSAVE` and `COMPACT`.

use idem_engine::Request;
use idem_protocol::command::args::is;
use idem_protocol::command::errors;
use idem_protocol::resp::encode::Reply;

use super::context::Context;
use super::reply::CommandResult;
use crate::core::ServerAction;

const ALREADY_RUNNING: &str = "ERR Background save already in progress";

/// Encodes no reply. The connection replies when the snapshot is done.
pub(super) fn save<'a>(context: &mut Context<'_>) -> CommandResult<'a> {
    if context.state.snapshots.is_requested() {
        return Err(ALREADY_RUNNING.into());
    }
    context.defer(ServerAction::Save);
    Ok(Reply::Frames(Vec::new()))
}

/// With SCHEDULE, a running snapshot is followed by another one instead of causing an error.
pub(super) fn bgsave<'a>(request: Request<'a>, context: &mut Context<'_>) -> CommandResult<'a> {
    let schedule = match request.args.len() {
        1 => false,
        2 if is(request.arg(1), "SCHEDULE") => true,
        _ => return Err(errors::syntax()),
    };
    let status = match (context.state.snapshots.is_requested(), schedule) {
        (false, _) => "Background saving started",
        (true, true) => "Background saving scheduled",
        (true, false) => return Err(ALREADY_RUNNING.into()),
    };
    context.defer(ServerAction::BackgroundSave);
    Ok(Reply::Simple(status))
}

/// Replies at once. INFO's `compaction_running` shows the end of the work.
pub(super) fn compact<'a>(context: &mut Context<'_>, is_replica: bool) -> CommandResult<'a> {
    if is_replica {
        return Err("READONLY Only a primary compacts; its replicas follow its log.".into());
    }
    context.defer(ServerAction::Compact);
    Ok(Reply::Ok)
}
