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
    let (subcommand, command) = (
        excerpt(request.arg(1)),
        request.route.spec.name.to_ascii_uppercase(),
    );
    format!("ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP.")
        .into()
}

/// Shortens a reply's lifetime. The compiler cannot, because the `SmallVec` inside makes `Reply` invariant.
pub(super) fn shorten<'c: 'k, 'k>(reply: Reply<'c>) -> Reply<'k> {
    let all = |items: Vec<Reply<'c>>| items.into_iter().map(shorten).collect::<Vec<Reply<'k>>>();
    match reply {
        Reply::Ok => Reply::Ok,
        Reply::Pong => Reply::Pong,
        Reply::Simple(text) => Reply::Simple(text),
        Reply::Error(text) => Reply::Error(text),
        Reply::Int(value) => Reply::Int(value),
        Reply::Bulk(bytes) => Reply::Bulk(bytes),
        Reply::Owned(bytes) => Reply::Owned(bytes),
        Reply::Null => Reply::Null,
        Reply::NullArray => Reply::NullArray,
        Reply::Bulks(strings) => Reply::Bulks(strings.iter().map(|string| -> &'k [u8] { string }).collect()),
        Reply::Array(items) => Reply::Array(all(items)),
        Reply::Set(items) => Reply::Set(all(items)),
        Reply::Push(items) => Reply::Push(all(items)),
        Reply::Frames(items) => Reply::Frames(all(items)),
        Reply::Map(pairs) => Reply::Map(
            pairs
                .into_iter()
                .map(|(key, value)| (shorten(key), shorten(value)))
                .collect(),
        ),
        Reply::Double(value) => Reply::Double(value),
        Reply::Verbatim(text) => Reply::Verbatim(text),
    }
}
