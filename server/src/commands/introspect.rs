//! `COMMAND` and `TIME`.

use idem_engine::{Request, limits};
use idem_protocol::UnixMs;
use idem_protocol::command::{SubcommandId, docs};
use idem_protocol::resp::encode::Reply;

use super::reply::CommandResult;

pub(super) fn command<'a>(request: Request<'a>) -> CommandResult<'a> {
    let rest = request.args.tail(2);
    Ok(match request.subcommand() {
        Some(SubcommandId::CommandGetkeys) => docs::command_getkeys(rest),
        Some(SubcommandId::CommandCount) => docs::command_count(),
        Some(SubcommandId::CommandDocs) => docs::command_docs_reply(limits::names(rest)?),
        Some(SubcommandId::CommandInfo) => docs::command_info_reply(limits::names(rest)?),
        _ => docs::command_reply(),
    })
}

/// The server's clock as Unix seconds and microseconds, with millisecond resolution.
pub(super) fn time<'a>(now: UnixMs) -> Reply<'a> {
    let digits = |number: u64| Reply::Owned(number.to_string().into_bytes());
    Reply::Array(vec![digits(now.get() / 1000), digits(now.get() % 1000 * 1000)])
}
