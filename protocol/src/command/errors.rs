//! Error texts shared by several commands. They match Redis, because clients compare them.
//!
//! Each text starts with its error code and is ready for [`Reply::Error`](crate::resp::encode::Reply::Error). Errors
//! also reach logs and terminals, so quoted client input is truncated and has no control characters.

use std::borrow::Cow;

use super::spec::CommandSpec;
use crate::resp::Args;

/// The text of one error.
pub type Text = Cow<'static, str>;

/// The reply to a connection above `maxclients`. Redis gives it no code, so client libraries compare this text.
pub const MAX_CLIENTS: &str = "ERR max number of clients reached";

/// The maximum bytes that an error quotes of a command name, and of all its arguments together.
const QUOTED_BYTES: usize = 128;

/// A wrong argument count. `full_name` is `command` or `container|subcommand`.
pub fn wrong_arguments(full_name: &str) -> Text {
    format!("ERR wrong number of arguments for '{full_name}' command").into()
}

/// An unknown command, quoted with its first arguments.
pub fn unknown_command(args: Args<'_>) -> Text {
    let mut text = format!(
        "ERR unknown command '{}', with args beginning with: ",
        quoted(args.name(), QUOTED_BYTES)
    );
    let mut used = 0;
    for argument in args.tail(1).iter() {
        if used >= QUOTED_BYTES {
            break;
        }
        let shown = quoted(argument, QUOTED_BYTES - used);
        text.push('\'');
        text.push_str(&shown);
        text.push_str("' ");
        used += argument.len().min(QUOTED_BYTES - used) + 3;
    }
    text.into()
}

/// An unknown subcommand of `container`.
pub fn unknown_subcommand(container: &CommandSpec, word: &[u8]) -> Text {
    let word = quoted(word, QUOTED_BYTES);
    let container = container.name.to_ascii_uppercase();
    format!("ERR unknown subcommand '{word}'. Try {container} HELP.").into()
}

/// An invalid order or combination of arguments.
pub const fn syntax() -> Text {
    Cow::Borrowed("ERR syntax error")
}

/// An argument that is not an integer or is out of range.
pub const fn not_an_integer() -> Text {
    Cow::Borrowed("ERR value is not an integer or out of range")
}

/// Like [`not_an_integer`], followed by the argument's name and its range of 1 to `max`.
pub fn out_of_range(argument: &str, max: u64) -> Text {
    format!("{}: {argument} is 1 to {max}", not_an_integer()).into()
}

/// The key holds a type that the command does not support.
pub const fn wrong_type() -> Text {
    Cow::Borrowed("WRONGTYPE Operation against a key holding the wrong kind of value")
}

/// A time to live that is not positive or overflows the deadline.
pub fn invalid_expire_time(command: &str) -> Text {
    format!("ERR invalid expire time in '{command}' command").into()
}

/// A database number that this server does not have.
pub const fn database_out_of_range() -> Text {
    Cow::Borrowed("ERR DB index is out of range")
}

/// A scan cursor that cannot be parsed.
pub const fn invalid_cursor() -> Text {
    Cow::Borrowed("ERR invalid cursor")
}

/// Sanitizes at most `limit` bytes of client input. Line ends become spaces, as in Redis. Other control characters and
/// invalid UTF-8 become U+FFFD.
fn quoted(bytes: &[u8], limit: usize) -> String {
    let cut = bytes.get(..limit).unwrap_or(bytes);
    let clean = |character: char| match character {
        '\r' | '\n' => ' ',
        other if other.is_control() => char::REPLACEMENT_CHARACTER,
        other => other,
    };
    String::from_utf8_lossy(cut).chars().map(clean).collect()
}
