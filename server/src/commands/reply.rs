//! Reply helpers for server commands.

use idem_engine::Request;
use idem_engine::request::excerpt;
use idem_protocol::command::errors::Text;
use idem_protocol::resp::encode::Reply;

/// A reply, or the text of an error reply. A command that fails has no effect.
pub(super) type CommandResult<'a> = Result<Reply<'a>, Text>;

/// An integer reply that saturates at `i64::MAX`.
pub(super) fn int<'a>(number: u64) -> Reply<'a> {
    Reply::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

/// A bulk string with the printed form of `value`.
pub(super) fn text<'a>(value: impl ToString) -> Reply<'a> {
    Reply::Owned(value.to_string().into_bytes())
}

/// Redis's error for surplus arguments that the command table's arity allows.
pub(super) fn unknown_arguments(request: Request<'_>) -> Text {
    let subcommand = excerpt(request.arg(1));
    let command = request.route.spec.name.to_ascii_uppercase();
    format!("ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP.")
        .into()
}
