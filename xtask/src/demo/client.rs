//! Shows commands and replies in the style of `redis-cli`.

use std::time::Duration;

use idem_harness::process::Client;
use idem_protocol::escape::escape;
use idem_protocol::resp::value::Value;

use super::output::say;
use crate::failure::Failure;

/// The limit for every wait on the server.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn address(client: &Client) -> String {
    client.server_address().to_string()
}

/// Sends a command and waits for its reply.
pub(super) fn call(client: &mut Client, args: &[&str]) -> Result<Value, Failure> {
    let words = Vec::from_iter(args.iter().map(|arg| arg.as_bytes()));
    client
        .call(&words)
        .map_err(|error| Failure::new(format!("talking to idemd: {error}")))
}

/// An array of bulk strings, for comparing with replies.
pub(super) fn bulks(items: &[&str]) -> Value {
    Value::Array(
        items
            .iter()
            .map(|item| Value::Bulk(item.as_bytes().to_vec()))
            .collect(),
    )
}

/// Formats a command as a user would type it, with quotes where needed.
pub(super) fn format_command(args: &[&str]) -> String {
    let words = args.iter().map(|arg| {
        if arg.contains(['"', ' ', '\\']) {
            format!("'{arg}'")
        } else {
            (*arg).to_owned()
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

/// A reply as `redis-cli` prints it.
pub(super) fn format_reply(reply: &Value) -> String {
    match reply {
        Value::Int(number) => format!("(integer) {number}"),
        Value::Null => "(nil)".to_owned(),
        Value::Error(text) => format!("(error) {text}"),
        Value::Simple(text) => text.clone(),
        Value::Array(items) => {
            let lines = items
                .iter()
                .enumerate()
                .map(|(index, item)| format!("{}) {}", index + 1, format_reply(item)));
            lines.collect::<Vec<_>>().join("\n")
        }
        other => match other.as_bytes() {
            Some(bytes) => format!("\"{}\"", escape(bytes).replace('"', "\\\"")),
            None => format!("{other:?}"),
        },
    }
}

/// Prints a command and its reply. Fails unless the reply is `expected`.
pub(super) fn expect(client: &mut Client, args: &[&str], expected: &Value) -> Result<(), Failure> {
    say(&format!("{}> {}", address(client), format_command(args)))?;
    let reply = call(client, args)?;
    say(&format_reply(&reply))?;
    if reply == *expected {
        return Ok(());
    }
    Err(Failure::new(format!(
        "{} should answer {}",
        args.join(" "),
        format_reply(expected)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_replies_are_formatted_as_in_redis_cli() {
        assert_eq!(
            format_command(&["SET", "k", r#"{"a": 1}"#]),
            r#"SET k '{"a": 1}'"#
        );
        for (reply, expected) in [
            (Value::Int(1), "(integer) 1"),
            (Value::Null, "(nil)"),
            (Value::Error("ERR no".into()), "(error) ERR no"),
            (Value::Bulk(b"a\"b\x00".to_vec()), r#""a\"b\x00""#),
            (
                Value::Array(vec![Value::Bulk(b"completed".to_vec()), Value::Bulk(Vec::new())]),
                "1) \"completed\"\n2) \"\"",
            ),
        ] {
            assert_eq!(format_reply(&reply), expected);
        }
    }
}
